"""Encrypts the archive's objects as boto3 uploads them, and decrypts them as it downloads them.

The key is derived from ARCHIVE_PASSWORD with scrypt. The name of an encrypted history ends with
`.aes-` and the key's fingerprint. Each of its objects, except the `backup.info` that describes a
base backup, has one record per uploaded part: a big-endian length of 4 bytes, and that many bytes
with a nonce of 12 and the AES-256-GCM ciphertext. The associated data is `PART/FILE_NAME`.
"""

import hashlib
import io
import os
import re
from functools import cache
from importlib import import_module
from typing import Any

from settings import ENV, ScriptError

FINGERPRINT = re.compile(r"\.aes-[0-9a-f]{8}\b")
LENGTH, NONCE = 4, 12


@cache
def derived() -> bytes:
    password = ENV["ARCHIVE_PASSWORD"].strip().encode()
    return hashlib.scrypt(password, salt=b"kelson-postgresql", n=2**14, r=8, p=1, dklen=36)


def suffix() -> str:
    """The end of the name of a history that this instance writes."""
    return f".aes-{derived()[32:].hex()}" if ENV.get("ARCHIVE_PASSWORD") else ""


def can_read(history: str) -> bool:
    return not FINGERPRINT.search(history) or history.endswith(suffix())


def is_encrypted(key: str) -> bool:
    return bool(FINGERPRINT.search(key)) and not key.endswith("/backup.info")


def cipher() -> Any:
    return import_module("cryptography.hazmat.primitives.ciphers.aead").AESGCM(derived()[:32])


def position(key: str, part: int) -> bytes:
    return f"{part}/{key.rpartition('/')[2]}".encode()


class Decrypting(io.RawIOBase):
    def __init__(self, body: Any, key: str) -> None:
        self.body, self.key, self.part, self.plain = body, key, 0, io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (count := self.plain.readinto(buffer)) and (length := self.body.read(LENGTH)):
            record = self.body.read(int.from_bytes(length))
            self.part += 1
            nonce, sealed = record[:NONCE], record[NONCE:]
            try:
                plain = cipher().decrypt(nonce, sealed, position(self.key, self.part))
            except (import_module("cryptography.exceptions").InvalidTag, ValueError) as error:
                raise ScriptError(f"{self.key} is damaged: it cannot be decrypted") from error
            self.plain = io.BytesIO(plain)
        return count


def encrypt(params: dict[str, Any], **_: object) -> None:
    if is_encrypted(key := params["Key"]):
        nonce, part = os.urandom(NONCE), params.get("PartNumber", 1)
        sealed = cipher().encrypt(nonce, params["Body"].read(), position(key, part))
        params["Body"] = io.BytesIO((NONCE + len(sealed)).to_bytes(LENGTH) + nonce + sealed)


def remember_key(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    context["archive_key"] = params["Key"]


def decrypt(parsed: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    if "Body" in parsed and is_encrypted(key := context["archive_key"]):
        parsed["Body"] = io.BufferedReader(Decrypting(parsed["Body"], key))


def install() -> None:
    """Applies to each session that Barman creates afterwards."""
    import_module("botocore.handlers").BUILTIN_HANDLERS.extend(
        [
            ("before-parameter-build.s3.PutObject", encrypt),
            ("before-parameter-build.s3.UploadPart", encrypt),
            ("before-parameter-build.s3.GetObject", remember_key),
            ("after-call.s3.GetObject", decrypt),
        ]
    )
