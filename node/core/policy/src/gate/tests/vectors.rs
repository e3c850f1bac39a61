//! The examples of RFC 7515 (appendix A), RFC 7519 (sections 3.1 and 6.1) and RFC 8037 (appendix A.4), and keys in the
//! forms in which issuers publish them.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::policy::{KeyFault, SignatureFault};

/// `{"iss":"joe", "exp":1300819380, "http://example.com/is_root":true}`, with line ends.
const CLAIMS: &str =
    "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
const RSA_MODULUS: &str = "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4Ql\
    L-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2\
    CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
const RSA_SIGNATURE: &str = "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbd\
    s9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--x\
    i12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
const P256_SIGNATURE: &str =
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
const ED25519_SIGNATURE: &str =
    "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";

fn verify(algorithm: &str, signed: &str, signature: &str) -> Result<(), SignatureFault> {
    let keys = json!({ "keys": [
        { "kty": "oct", "k": "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow" },
        { "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB" },
        { "kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
          "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0" },
        { "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" },
    ] });
    KeySet::parse(keys.to_string().as_bytes()).unwrap().verify(algorithm, None, signed.as_bytes(), signature)
}

#[test]
fn examples_with_public_keys_are_accepted_only_unchanged() {
    for (algorithm, signed, signature) in [
        ("RS256", format!("eyJhbGciOiJSUzI1NiJ9.{CLAIMS}"), RSA_SIGNATURE),
        ("ES256", format!("eyJhbGciOiJFUzI1NiJ9.{CLAIMS}"), P256_SIGNATURE),
        ("EdDSA", "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc".to_owned(), ED25519_SIGNATURE),
    ] {
        assert_eq!(verify(algorithm, &signed, signature), Ok(()), "{algorithm}");
        assert_eq!(verify(algorithm, &format!("{signed}A"), signature), Err(SignatureFault::Invalid));
        for other in ["RS256", "RS512", "PS256", "ES256", "ES384", "EdDSA"]
            .into_iter()
            .filter(|other| *other != algorithm)
        {
            assert_eq!(
                verify(other, &signed, signature),
                Err(SignatureFault::Invalid),
                "{algorithm} as {other}"
            );
        }
    }
}

#[test]
fn examples_with_a_shared_secret_or_without_a_signature_are_rejected() {
    let signed = format!("eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.{CLAIMS}");
    assert_eq!(
        verify("HS256", &signed, "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
        Err(SignatureFault::Invalid)
    );
    assert_eq!(verify("none", &format!("eyJhbGciOiJub25lIn0.{CLAIMS}"), ""), Err(SignatureFault::Invalid));
}

#[test]
fn example_token_is_parsed_and_lacks_an_audience() {
    let keys = json!({ "keys": [{ "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB" }] }).to_string();
    let policies = "access = 'consumers'\nconsumers.joe = { issuer = 'joe', audience = ['api'], jwks = 'file:keys.json' }";
    let gate = gate_with_files(policies, &[("keys.json", keys.as_bytes())]);
    let token = format!("eyJhbGciOiJSUzI1NiJ9.{CLAIMS}.{RSA_SIGNATURE}");
    assert_eq!(outcome_with_token(&gate, "GET /", &token), "consumer-unknown: audience");
}

#[test]
fn keys_that_are_weak_or_not_for_signatures_are_ignored() {
    for key in [
        json!({ "kty": "RSA", "n": &RSA_MODULUS[..172], "e": "AQAB" }),
        json!({ "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB", "use": "enc" }),
        json!({ "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB", "key_ops": ["encrypt"] }),
        json!({ "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB", "alg": "HS256" }),
        json!({ "kty": "RSA", "n": 5 }),
    ] {
        let parse = |keys: Value| KeySet::parse(json!({ "keys": keys }).to_string().as_bytes());
        assert!(parse(json!([key])).unwrap().is_empty(), "{key}");
        let mixed = parse(json!([key, Signer(1).jwk()])).unwrap();
        assert_eq!((mixed.is_empty(), mixed.skipped().len()), (false, 1), "{key}");
    }
}

fn key_set(key: &Value) -> KeySet {
    KeySet::parse(json!({ "keys": [key] }).to_string().as_bytes()).unwrap()
}

#[test]
fn rsa_key_is_the_same_in_every_spelling() {
    let modulus = URL_SAFE_NO_PAD.decode(RSA_MODULUS).unwrap();
    for key in [
        json!({ "kty": "RSA", "n": base64([&[0], &*modulus].concat()), "e": "AAEAAQ" }),
        json!({ "kty": "RSA", "n": STANDARD.encode(&modulus) + "\n", "e": "AQAB", "kid": 7 }),
        json!({ "kty": "RSA", "n": RSA_MODULUS, "e": "AQAB", "crv": null, "x": null, "use": "", "alg": null, "key_ops": [], "x5c": [] }),
    ] {
        let signed = format!("eyJhbGciOiJSUzI1NiJ9.{CLAIMS}");
        assert_eq!(key_set(&key).verify("RS256", None, signed.as_bytes(), RSA_SIGNATURE), Ok(()), "{key}");
    }
    let padded_weak =
        json!({ "kty": "RSA", "n": base64([&[0; 128], &modulus[128..]].concat()), "e": "AQAB" });
    assert!(matches!(key_set(&padded_weak).skipped()[0].fault, KeyFault::ModulusBits(..=1_024)));
}

#[test]
fn coordinates_may_have_too_few_or_too_many_leading_zeros() {
    let pairs = std::iter::repeat_with(|| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap());
    let pair = pairs.take(100_000).find(|pair| pair.public_key().as_ref()[1] == 0).unwrap();
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let key =
        |x: &[u8], y: &[u8]| key_set(&json!({ "kty": "EC", "crv": "P-256", "x": base64(x), "y": base64(y) }));
    let signature = base64(pair.sign(&SystemRandom::new(), b"message").unwrap());
    assert_eq!(key(&x[1..], &[&[0], y].concat()).verify("ES256", None, b"message", &signature), Ok(()));
    assert_eq!(key(y, x).skipped()[0].fault, KeyFault::Point);
}

#[test]
fn key_is_taken_from_its_certificate_if_it_has_no_numbers() {
    for (algorithm, certificate, signature) in CERTIFIED {
        let set = key_set(&json!({ "x5c": [certificate], "n": null }));
        assert_eq!(set.verify(algorithm, None, b"message", signature), Ok(()), "{algorithm}");
        let truncated = key_set(&json!({ "x5c": [&certificate[..100]] }));
        assert_eq!(truncated.skipped()[0].fault, KeyFault::Member("x5c"));
    }
}

/// An algorithm, a self-signed certificate from OpenSSL, and the signature of `message` by its key.
const CERTIFIED: [(&str, &str, &str); 3] = [
    (
        "RS256",
        "MIICnzCCAYcCFFYUCieCK5RE+xIQK6xYOleVvANZMA0GCSqGSIb3DQEBCwUAMAwxCjAIBgNVBAMMAWEwHhcNMjYxMjI3MDAyMTE1\
         WhcNMjcwMTI2MDAyMTE1WjAMMQowCAYDVQQDDAFhMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA0p8wOWhZKwVqciUQ\
         Q6AwSA1ODlvyccXDU04UmFdn2v1vOSeLhVMJTEEdPfNeMBO9UUFGYVHTN0Csmy3493fENKeJDnRYbMow5lGn1DxeBhEG/tZnhzp2\
         ttnbP/zAqOmJWk2wpMNZ4mo6eDf5E0WHMqgWj1G4stfy4FZL33AybsJow1yboQwNbbBjUU94IfI8ra+6lFsoeEESAkgt3ueK1J4x\
         ICnsCBs6m65UKewhBsCo8DObKTMl0sD44up8hnUIHilJ0mX4m59sLw6H/R7r2u7baO0tSuyMD46VRGiAmHqbkrPiIiuV0F+4EoRJ\
         JpTp+W8MUlvq7IQy/XBf4zoNkQIDAQABMA0GCSqGSIb3DQEBCwUAA4IBAQAPQ+bCrq4bWQYrIa4D1bS+Z4eXUHn5qb1pTzEpmfKg\
         aYIgvtarnisuItg/D+SwygetM6twuLOw4Yd99z24c26sX3E4ydkDLE4z2Tt65mV4NiJ/YTbl41ChpRsIct/BT2KyG4ZCTWSwFRE5\
         oZeTvu864CWuQkuF7iSEDegEHwqKNJVRXZEdiaoSYJNdF2mc8x22+M3hwNTzTI5qqdh2VZwf5l1JH/WpNlTSJI7197htUsQWMI5j\
         1Ces83eT52lGnOfw2+hrkTdAJklwJvCdi3JRCIbO2dxn5XBKFEVaSR+DZZf262N1LdVIxHV8kZ5FFTi/hiwQyeiYATwXbqhC38pA",
        "tow7Uq7OTNU5PaCL7xUKWU-pjk-0AQOex3qVWb7IhKIPXzH6rdd8RiTNR8BuMH7GH8HHPBvsd1CakLnHMiJEQrg_pkh7P9WhJ2S8\
         nKJ7dqNe_0zl4HfWg0sTHySFRZGJlrw87u3FM0GLaLU_g3xkXFawhfgLd_XRi-1Gxa_U9O0U_L_dX6RpxhUpgswpEh2IHxMDE7bM\
         GrGBfwz4hhYNCbrr3imYzqYDZUgcD10xyNnvN1vDcmCA55BKEAozF3s5ONn7lM3rw1cyq9xsYbZIzwnVbe6N160zKtzAihFbLZuo\
         JaDCMAm0XRNxkzbCcphB9jQLgeJa8JYO4fPxGSVrhw",
    ),
    (
        "ES384",
        "MIIBTzCB1gIUEx1NOi0u4bDBluwL/ZR53PcGr4EwCgYIKoZIzj0EAwIwDDEKMAgGA1UEAwwBYTAeFw0yNjEyMjcwMDIxMTVaFw0y\
         NzAxMjYwMDIxMTVaMAwxCjAIBgNVBAMMAWEwdjAQBgcqhkjOPQIBBgUrgQQAIgNiAASSixjJY6UT9ACSbuRMiTVRBnhaT1p7TISK\
         43OwH7OI1xydwbTFnruYlvnAQ97APAhrLAkqyf77czrMAHHZ7/8IbPIDJLAMSB4gNNo95klzDEHwoIRvAEVDPZWtcxMFSckwCgYI\
         KoZIzj0EAwIDaAAwZQIwReVuMd4db7P+IcI7vj4B0bVa+fAxBaOzsq0ztCgEubBwk+Tvh92KqM7dUmFcjZY0AjEArcRmzi2MuV86\
         qrqsNN1IeGfSjJrHBNBUeGXdjVf4dWpBv4gRRUtlqf+uNlQElH7N",
        "5ZEVHcXhLa9yWwBFMw9KhPKalhURaHtcOsgtMmQ8TqsJZVBNabww1eb31K1CkE1jxBaVagzKkd63eiq9Ux6QWRQ0GHN1A4MwQKo1\
         pzBmwTIYvoechUxJTSEcP0YorVxa",
    ),
    (
        "EdDSA",
        "MIHSMIGFAhQaoJzpHR4Ysp4Z18wF9ozy3j8A7jAFBgMrZXAwDDEKMAgGA1UEAwwBYTAeFw0yNjEyMjcwMDIxMTVaFw0yNzAxMjYw\
         MDIxMTVaMAwxCjAIBgNVBAMMAWEwKjAFBgMrZXADIQDYAl2sHULayQKz6V4cLi6krfixJmk6kgYqzTvynbK4MTAFBgMrZXADQQBY\
         WbKvLzSz9RZZYgMiNlhxSx/6QekiRpNH7toHEPqqwPDzJ5QwpQdOU3hPgCmxXTE2rMQ4N6dCIPOInXD6ZYoG",
        "SAn2Omsg7J19xLLToPJiyN0c0blntNK0hQfVPIKpmTBNHl4aLDlwknJc4ebRdVOPu8175PyYpSb7k6OI1rZODg",
    ),
];
