"""The committed message definitions, compared with the Go modules that etcd is built from."""

import generate_proto
import releases

from etcd import proto


def test_definitions_match_the_pinned_modules():
    proto.select_implementation()  # The generator imports protobuf, which later tests share.
    for name, text in generate_proto.generate(releases.host_cache()).items():
        is_current = (generate_proto.TARGET / name).read_text() == text
        assert is_current, f"{name} is out of date. Run scripts/generate_proto.py"
