//! The examples of RFC 7515 (appendix A), RFC 7519 (sections 3.1 and 6.1) and RFC 8037 (appendix A.4).

use super::*;
use crate::policy::SignatureFault;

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
        assert!(parse(json!([key])).is_err(), "{key}");
        assert!(parse(json!([key, Signer(1).jwk()])).is_ok(), "{key}");
    }
}
