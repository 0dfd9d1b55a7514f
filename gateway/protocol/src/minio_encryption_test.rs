use sha2::{Digest, Sha256};

use super::*;

const SECRET: &str = "a secret key";

#[test]
fn a_payload_decrypts_only_with_its_secret() {
    for len in [0, 1, FRAGMENT_LEN - 1, FRAGMENT_LEN, FRAGMENT_LEN + 1, 2 * FRAGMENT_LEN] {
        let plaintext: Vec<u8> = (0..len).map(|at| at as u8).collect();
        let ciphertext = encrypt_payload(SECRET, &plaintext).unwrap();
        assert!(ciphertext.len() <= len + encryption_overhead(len));
        assert!(decrypt_payload(SECRET, &ciphertext).as_deref() == Some(&plaintext), "{len}");
        assert_eq!(decrypt_payload("another secret", &ciphertext), None);
    }
}

#[test]
fn modified_truncated_or_reordered_payloads_are_rejected() {
    let ciphertext = encrypt_payload(SECRET, &vec![7; 2 * FRAGMENT_LEN + 5]).unwrap();
    let fragment_len = FRAGMENT_LEN + TAG_LEN;
    for place in [0, SALT_LEN, SALT_LEN + 1, HEADER_LEN, ciphertext.len() - 1] {
        let mut changed = ciphertext.clone();
        changed[place] ^= 1;
        assert_eq!(decrypt_payload(SECRET, &changed), None, "{place}");
    }
    for end in [
        0,
        HEADER_LEN - 1,
        HEADER_LEN,
        HEADER_LEN + 1,
        HEADER_LEN + fragment_len,
        HEADER_LEN + 2 * fragment_len,
        ciphertext.len() - 1,
    ] {
        assert_eq!(decrypt_payload(SECRET, &ciphertext[..end]), None, "{end}");
    }
    let (head, body) = ciphertext.split_at(HEADER_LEN);
    let swapped =
        [head, &body[fragment_len..2 * fragment_len], &body[..fragment_len], &body[2 * fragment_len..]].concat();
    assert_eq!(decrypt_payload(SECRET, &swapped), None);
}

/// The body of an `mc admin user add`.
#[test]
fn a_payload_from_the_minio_client_decrypts() {
    let ciphertext = "0cca3d99e2771eb5c230adc9519a2beb52c6cde3bbe4797a4541851b6cd5a0f200c1bf514818e0c9871ae8c0b61fe2734f1ee91d\
                  aca7f29c4247dbb343d9821a1022d167a543ec111b765e01d5c66f8fa3043a7f4f6cd827ab038e3baa96cb0196bc52e2c6da2079\
                  2184";
    let decrypted = decrypt_payload(SECRET, &hex::decode(ciphertext).unwrap()).unwrap();
    assert_eq!(decrypted, br#"{"secretKey":"its secret key","status":"enabled"}"#);
}

/// The expected digests come from the library that MinIO's clients use, for a header and a payload of counting bytes.
#[test]
fn all_algorithms_produce_the_same_bytes_as_minio() {
    let plaintext: Vec<u8> = (0..2 * FRAGMENT_LEN + 5).map(|at| at as u8).collect();
    for (algorithm, known) in [
        (ARGON2ID_AES, ["02d6cd0806143dc1", "76b1b6c3306a8901", "cc724958745c909f", "5489f8051747fba9"]),
        (ARGON2ID_CHACHA20, ["bfb0f1b435a52a8c", "4c0014d26d932a8e", "11369a5dd13d12ac", "4a51069cbff55740"]),
        (PBKDF2_AES, ["0a166683697747ba", "b3cf6ce64506bc4d", "6da07418b22c0f6c", "554d952df532fdbd"]),
    ] {
        let mut head: [u8; HEADER_LEN] = std::array::from_fn(|at| at as u8);
        head[SALT_LEN] = algorithm;
        for (len, digest) in [0, FRAGMENT_LEN, FRAGMENT_LEN + 1, plaintext.len()].into_iter().zip(known) {
            let ciphertext = encrypt_with_header(SECRET, &head, &plaintext[..len]).unwrap();
            assert_eq!(hex::encode(&Sha256::digest(&ciphertext)[..8]), digest, "{algorithm} {len}");
            assert!(decrypt_payload(SECRET, &ciphertext).as_deref() == Some(&plaintext[..len]));
        }
    }
}
