"""Encode and decode the protobuf wire format by field number.

Use the classes in `etcd.proto` instead, unless the cost is paid for each key or each byte, or the
message is not etcd's. `tests/unit/etcd/test_proto.py` lists the modules that use this one.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Iterator

type Buffer = bytes | memoryview
_VARINT, _FIXED64, _LENGTH_DELIMITED, _FIXED32 = 0, 1, 2, 5  # wire types


def decode_varint(data: Buffer, at: int) -> tuple[int, int]:
    """Return the variable-length integer at offset `at`, and the offset that follows it.

    Raises:
        ValueError: the integer is truncated or longer than 64 bits.
    """
    try:
        if (result := data[at]) < 0x80:  # most integers fit in one byte
            return result, at + 1
        result = result & 0x7F
        shift = 7
        at += 1
        while shift < 70:
            byte = data[at]
            at += 1
            result |= (byte & 0x7F) << shift
            if byte < 0x80:
                return result, at
            shift += 7
    except IndexError:
        pass
    raise ValueError("a variable-length integer is truncated or too long")


def iter_fields(data: Buffer) -> Iterator[tuple[int, int | Buffer]]:
    """Yield the (field number, value) pairs of a message, in order.

    A value is a slice for a length-delimited field, and otherwise an integer.

    Raises:
        ValueError: the data is not a valid message.
    """
    at = 0
    end = len(data)
    while at < end:
        tag = data[at]
        at = at + 1
        if tag >= 0x80:
            tag, at = decode_varint(data, at - 1)
        number = tag >> 3
        kind = tag & 7
        value: int | Buffer
        if kind == _VARINT:
            value, at = decode_varint(data, at)
        elif kind == _LENGTH_DELIMITED:
            size, at = decode_varint(data, at)
            if at + size > end:
                raise ValueError("a protobuf field is truncated")
            value = data[at : at + size]
            at = at + size
        elif kind in (_FIXED64, _FIXED32):
            size = 8 if kind == _FIXED64 else 4
            if at + size > end:
                raise ValueError("a protobuf field is truncated")
            value = struct.unpack_from("<Q" if kind == _FIXED64 else "<I", data, at)[0]
            at += size
        else:
            raise ValueError(f"unsupported wire type {kind}")
        yield number, value


def get_int(data: Buffer, field: int) -> int:
    """Return the last value of an integer field, or 0 if the field is absent."""
    found = 0
    for key, value in iter_fields(data):
        if key == field and isinstance(value, int):
            found = value
    return found


def get_bytes(data: Buffer, field: int) -> bytes:
    """Return the last value of a length-delimited field, or b"" if the field is absent."""
    return (get_repeated_bytes(data, field) or [b""])[-1]


def get_repeated_bytes(data: Buffer, field: int) -> list[bytes]:
    """Return all values of a repeated length-delimited field."""
    return [
        bytes(value)
        for key, value in iter_fields(data)
        if key == field and not isinstance(value, int)
    ]


def int_field(field: int, value: int) -> bytes:
    """Encode a field that holds a non-negative integer, a boolean or an enum."""
    return _encode_head(field << 3 | _VARINT, value)


def bytes_field(field: int, value: bytes) -> bytes:
    """Encode a field that holds bytes, a string or a message."""
    return _encode_head(field << 3 | _LENGTH_DELIMITED, len(value)) + value


@functools.lru_cache(maxsize=4096)
def _encode_head(tag: int, number: int) -> bytes:
    """Encode a field's tag and its value or length. Bulk writes repeat the same few pairs."""
    return encode_varint(tag) + encode_varint(number)


def encode_ints(*values: int) -> bytes:
    """Encode a message whose fields 1, 2, ... hold the given integers."""
    return b"".join(int_field(field, value) for field, value in enumerate(values, 1))


def encode_varint(value: int) -> bytes:
    """Encode a non-negative integer as a variable-length integer."""
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)
