"""The manual's cloud examples, and a stand-in for the services that issue credentials."""

import contextlib
import http.server
import pathlib
import re
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

_GUIDES = pathlib.Path(__file__).parents[3] / "docs" / "how-to"


def read_example(kind: str, endpoint: str, **values: str) -> str:
    """Return the manual's rclone.conf of this type, filled in and with a local endpoint."""
    guides = "".join((_GUIDES / name).read_text() for name in ("backups.md", "cloud-backups.md"))
    (text,) = re.findall(rf"(?s)```ini\n(\[store\]\ntype = {kind}\n.*?)```", guides)
    text = re.sub(r"(?m)(?<== )\w+$", lambda match: values.pop(match[0], match[0]), text)
    assert not values, "the guide no longer has these placeholders"
    return f"{text}endpoint = {endpoint}\n"


@contextlib.contextmanager
def serve(pages: Mapping[str, str]) -> Generator[str]:
    """Serve a text for each path on loopback, with any method. Yield the URL."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def respond(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(200 if self.path in pages else 404)
            self.send_header("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "21600")
            self.end_headers()
            self.wfile.write(pages.get(self.path, "").encode())

        do_GET = do_POST = do_PUT = respond  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
