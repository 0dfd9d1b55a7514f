"""Signing keys of a mock OpenID Connect provider, one for each JWS algorithm."""

import base64

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

RSA = rsa.generate_private_key(65537, 2048)
KEYS = {f"{family}{bits}": RSA for family in ("RS", "PS") for bits in (256, 384, 512)}
KEYS |= {"ES256": ec.generate_private_key(ec.SECP256R1()), "ES384": ec.generate_private_key(ec.SECP384R1())}
KEYS |= {"ES512": ec.generate_private_key(ec.SECP521R1()), "EdDSA": ed25519.Ed25519PrivateKey.generate()}


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def number(value: int, bits: int) -> bytes:
    return value.to_bytes((bits + 7) // 8, "big")


def jwk(algorithm: str) -> dict[str, str]:
    key = KEYS[algorithm].public_key()
    if algorithm == "EdDSA":
        fields = {"kty": "OKP", "crv": "Ed25519", "x": encode(key.public_bytes_raw())}
    elif algorithm.startswith("ES"):
        point, bits = key.public_numbers(), key.curve.key_size
        fields = {
            "kty": "EC",
            "crv": f"P-{bits}",
            "x": encode(number(point.x, bits)),
            "y": encode(number(point.y, bits)),
        }
    else:
        fields = {"kty": "RSA", "n": encode(number(key.public_numbers().n, 2048)), "e": "AQAB"}
    return fields | {"kid": algorithm, "alg": algorithm, "use": "sig"}


def sign(algorithm: str, message: bytes) -> bytes:
    key = KEYS[algorithm]
    if algorithm == "EdDSA":
        return key.sign(message)
    digest = getattr(hashes, f"SHA{algorithm[2:]}")()
    if algorithm.startswith("ES"):
        return b"".join(
            number(half, key.curve.key_size) for half in utils.decode_dss_signature(key.sign(message, ec.ECDSA(digest)))
        )
    scheme = padding.PKCS1v15() if algorithm.startswith("RS") else padding.PSS(padding.MGF1(digest), digest.digest_size)
    return key.sign(message, scheme, digest)
