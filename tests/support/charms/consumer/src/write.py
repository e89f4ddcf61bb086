"""Write to etcd over a new connection each time, and count the results.

`refused` counts the TLS handshakes that either side rejected. `failed` counts the writes that no
member accepted.
"""

import base64
import http.client
import json
import pathlib
import ssl
import time
import urllib.parse

FOLDER = pathlib.Path("/var/lib/consumer")
EVERY = 0.1  # Seconds between two writes.
TIMEOUT = 5.0
ENDED = (ssl.SSLEOFError, ssl.SSLZeroReturnError)  # A member is stopping, not rejecting us.


def put(endpoint: str, settings: pathlib.Path, value: str) -> None:
    """Write one key through etcd's JSON gateway."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(settings / "ca.pem")
    context.load_cert_chain(settings / "cert.pem", settings / "key.pem")
    parts = urllib.parse.urlsplit(endpoint)
    online = http.client.HTTPSConnection(
        parts.hostname, parts.port, context=context, timeout=TIMEOUT
    )
    try:
        encoded = {"key": "consumer", "value": value}
        body = {name: base64.b64encode(text.encode()).decode() for name, text in encoded.items()}
        online.request("POST", "/v3/kv/put", json.dumps(body))
        answer = online.getresponse()
        if answer.status != 200:
            raise OSError(f"{answer.status} {answer.read(200)!r}")
    finally:
        online.close()


def main() -> None:
    """Write forever, and keep the counts in `counts.json`."""
    counts = {"written": 0, "failed": 0, "refused": 0, "last": "", "refusal": ""}
    turn = 0
    while True:
        time.sleep(EVERY)
        settings = FOLDER / "settings"
        if not settings.exists():
            continue
        # Resolve the link once, so that all files are from the same unit.
        settings = settings.resolve()
        endpoints = (settings / "endpoints").read_text().split(",")
        turn += 1
        for each in range(len(endpoints)):
            endpoint = endpoints[(turn + each) % len(endpoints)]
            try:
                put(endpoint, settings, str(turn))
            except (OSError, http.client.HTTPException) as error:
                counts["last"] = f"{time.strftime('%H:%M:%S')} {endpoint}: {error!r}"
                if isinstance(error, ssl.SSLError) and not isinstance(error, ENDED):
                    counts["refused"] += 1
                    counts["refusal"] = counts["last"]
            else:
                counts["written"] += 1
                break
        else:
            counts["failed"] += 1
        new = FOLDER / "counts.new"
        new.write_text(json.dumps(counts))
        new.replace(FOLDER / "counts.json")


if __name__ == "__main__":
    main()
