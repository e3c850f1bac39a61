//! Tests which tokens are accepted, and the cache of tokens.

use aws_lc_rs::hmac;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn result(token: &str) -> String {
    outcome_with_token(&gate("access = 'consumers'"), "GET /", token)
}

#[test]
fn each_claim_that_is_missing_or_wrong_is_named() {
    for (changes, expected) in [
        (json!({}), "staff"),
        (json!({ "sub": null }), "staff"),
        (json!({ "iss": null }), "consumer-unknown: issuer"),
        (json!({ "iss": "https://login.example/" }), "consumer-unknown: issuer"),
        (json!({ "iss": [ISSUER] }), "consumer-unknown: issuer"),
        (json!({ "aud": ["other", "api"] }), "staff"),
        (json!({ "aud": null, "client_id": "api" }), "staff"),
        (json!({ "exp": null }), "consumer-unknown: malformed"),
        (json!({ "exp": "1900000000" }), "consumer-unknown: malformed"),
        (json!({ "exp": NOW - 59 }), "staff"),
        (json!({ "exp": NOW - 60 }), "consumer-expired"),
        (json!({ "exp": -1 }), "consumer-expired"),
        (json!({ "exp": 1e300 }), "staff"),
        (json!({ "nbf": NOW + 60 }), "staff"),
        (json!({ "nbf": NOW + 61 }), "consumer-unknown: early"),
        (json!({ "nbf": "now" }), "consumer-unknown: malformed"),
        (json!({ "padding": "x".repeat(6_100) }), "consumer-unknown: malformed"),
    ] {
        assert_eq!(result(&Signer(1).token(&changes)), expected, "{changes}");
    }
}

#[test]
fn token_for_another_service_is_rejected() {
    for changes in [
        json!({ "aud": "billing" }),
        json!({ "aud": null }),
        json!({ "aud": [] }),
        json!({ "aud": "billing", "client_id": "api" }),
    ] {
        assert_eq!(result(&Signer(1).token(&changes)), "consumer-unknown: audience", "{changes}");
    }
}

#[test]
fn token_cannot_choose_its_algorithm_or_key() {
    let claims = claims(&json!({}));
    for algorithm in ["none", "None", "HS256", "RS256", "ES256", ""] {
        let token = Signer(1).sign(&json!({ "alg": algorithm, "kid": "1" }), &claims);
        assert_eq!(result(&token), "consumer-unknown: signature", "{algorithm}");
    }
    let signed = format!("{}.{}", base64(r#"{"alg":"HS256","kid":"1"}"#), base64(claims.to_string()));
    let public_key_as_secret = hmac::Key::new(hmac::HMAC_SHA256, Signer(1).pair().public_key().as_ref());
    let forged = format!("{signed}.{}", base64(hmac::sign(&public_key_as_secret, signed.as_bytes())));
    assert_eq!(result(&forged), "consumer-unknown: signature");
    let own_key = Signer(2).sign(&json!({ "alg": "EdDSA", "kid": "1", "jwk": Signer(2).jwk() }), &claims);
    assert_eq!(result(&own_key), "consumer-unknown: signature");
    let critical = Signer(1).sign(&json!({ "alg": "EdDSA", "kid": "1", "crit": ["b64"] }), &claims);
    assert_eq!(result(&critical), "consumer-unknown: malformed");
}

#[test]
fn unknown_key_is_missing_and_a_forgery_is_never_expired() {
    assert_eq!(result(&Signer(2).token(&json!({}))), "issuer-unavailable: unknown-key");
    let forged = Signer(2).sign(&json!({ "alg": "EdDSA" }), &claims(&json!({ "exp": 1 })));
    assert_eq!(result(&forged), "consumer-unknown: signature");
    assert_eq!(result(&Signer(1).sign(&json!({ "alg": "EdDSA" }), &claims(&json!({})))), "staff");
}

#[test]
fn key_of_one_issuer_does_not_verify_tokens_of_another() {
    let keys = json!({ "keys": [Signer(2).jwk()] }).to_string();
    let partner =
        "consumers.partner = { issuer = 'partner', audience = ['api'], jwks = 'file:partner.json' }";
    let gate = gate_with_files(
        &format!("{CONSUMERS}access = 'consumers'\n{partner}"),
        &[("partner.json", keys.as_bytes())],
    );
    let result = |signer: Signer, issuer: &str| {
        outcome_with_token(&gate, "GET /", &signer.token(&json!({ "iss": issuer })))
    };
    assert_eq!([result(Signer(1), ISSUER), result(Signer(2), "partner")], ["staff", "partner"]);
    assert_eq!(result(Signer(1), "partner"), "consumer-unknown: unknown-key");
    assert_eq!(result(Signer(2), ISSUER), "issuer-unavailable: unknown-key");
}

#[test]
fn attestation_replaces_only_the_signature_of_the_same_keys() {
    let gate = gate("access = 'consumers'");
    let fingerprint = |name| Some(Fingerprint::of(gate.consumers.named(name).unwrap().verifier));
    let verify = |changes: Value, attested| {
        verify_token(&gate, Signer(1).token(&changes).as_bytes(), attested, |_| None)
    };
    assert!(verify(json!({}), fingerprint("staff")).is_ok());
    assert!(matches!(verify(json!({}), fingerprint("app")), Err(TokenError::MissingKey(_))));
    assert_eq!(verify(json!({ "aud": "other" }), fingerprint("staff")), Err(TokenError::Invalid("audience")));
}

#[test]
fn cached_token_is_verified_again_for_other_keys_or_documents() {
    let (gate, other) = (gate("access = 'consumers'"), gate("access = 'anyone'"));
    let (token, mut cache, mut verified) = (Signer(1).token(&json!({})), CredentialCache::default(), 0);
    for (gate, keys_version, expected) in
        [(&gate, 1, 1), (&gate, 1, 1), (&other, 1, 2), (&gate, 1, 2), (&gate, 2, 3)]
    {
        let verify = || {
            verified += 1;
            verify_token(gate, token.as_bytes(), None, |_| Some(Arc::new(Signer(1).key_set()))).map(Rc::new)
        };
        assert!(cache.get_or_verify(gate, keys_version, token.as_bytes(), verify).is_ok());
        assert_eq!(verified, expected);
    }
    let same_signature = format!("x{}", &token[1..]);
    assert!(
        cache
            .get_or_verify(&gate, 2, same_signature.as_bytes(), || Err(TokenError::Invalid("signature")))
            .is_err()
    );
}

#[test]
fn cache_keeps_a_busy_token_and_a_bounded_number_of_others() {
    let (gate, mut cache) = (gate("access = 'consumers'"), CredentialCache::default());
    let mut is_cached = |token: u64, is_valid: bool| {
        let mut was_cached = true;
        let _ = cache.get_or_verify(&gate, 0, &token.to_le_bytes(), || {
            was_cached = false;
            is_valid.then_some(()).ok_or(TokenError::Invalid("signature"))
        });
        was_cached
    };
    is_cached(0, true);
    assert!((1..20_000).all(|token| !is_cached(token, true) && is_cached(0, false)));
    let cached = (0..20_000).filter(|token| is_cached(*token, false)).count();
    assert!(
        (CredentialCache::<()>::CREDENTIALS_MAX / 2..=CredentialCache::<()>::CREDENTIALS_MAX)
            .contains(&cached),
        "{cached}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn token_with_any_changed_character_is_rejected(at in any::<prop::sample::Index>(), byte in 0x21..0x7f_u8) {
        let mut token = Signer(1).token(&json!({})).into_bytes();
        let at = at.index(token.len());
        prop_assume!(token[at] != byte);
        token[at] = byte;
        prop_assert_ne!(result(str::from_utf8(&token).unwrap()), "staff");
    }
}
