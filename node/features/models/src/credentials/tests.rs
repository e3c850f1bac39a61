//! Tests of what key files may describe, and of the responses of token services.

use std::time::Duration;

use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::policy::{BackendAuthorities, Cloud, CloudAccess};
use http::StatusCode;
use serde_json::{Value, json};

use super::secret::AwsKeys;
use super::*;

fn bedrock() -> Cloud {
    Cloud::Bedrock { region: "eu-central-1".into(), service: "bedrock" }
}

fn recipe(cloud: Cloud, file: &Value, is_of_tenant: bool) -> Result<Recipe, KeyFileError> {
    let access = CloudAccess { cloud, token_url: None, authorities: BackendAuthorities::Public };
    match describe(&file.to_string(), &access, is_of_tenant)? {
        Described::Renewed(recipe) => Ok(recipe),
        Described::Fixed(_) => panic!("expected credentials that expire"),
    }
}

#[test]
fn only_the_platform_may_use_an_identity_of_the_node() {
    let url = "http://metadata.example";
    let federation = json!({
        "type": "external_account", "audience": "a", "subject_token_type": "jwt", "credential_source": { "file": "/t" },
    });
    for (cloud, file) in [
        (Cloud::Vertex, federation),
        (Cloud::Vertex, json!({ "type": "google_machine", "metadata_url": url })),
        (bedrock(), json!({ "type": "aws_web_identity", "role_arn": "r", "token_file": "/t" })),
        (bedrock(), json!({ "type": "aws_machine", "metadata_url": url, "role_arn": "r" })),
        (bedrock(), json!({ "type": "aws_container", "metadata_url": url })),
        (
            Cloud::Azure,
            json!({ "type": "entra_workload", "tenant_id": "d", "client_id": "c", "token_file": "/t" }),
        ),
        (Cloud::Azure, json!({ "type": "entra_machine", "metadata_url": url })),
    ] {
        assert_eq!(recipe(cloud.clone(), &file, false).err(), None, "{file}");
        assert_eq!(recipe(cloud, &file, true).err(), Some(KeyFileError::IdentityOfNode), "{file}");
    }
}

#[test]
fn metadata_service_has_no_default_address() {
    for (cloud, kind) in [
        (Cloud::Vertex, "google_machine"),
        (bedrock(), "aws_machine"),
        (bedrock(), "aws_container"),
        (Cloud::Azure, "entra_machine"),
    ] {
        let error = recipe(cloud, &json!({ "type": kind }), false).err();
        assert!(matches!(error, Some(KeyFileError::Member("metadata_url", _))), "{kind}");
    }
}

#[test]
fn tenants_file_leads_only_to_the_providers_token_service() {
    let entra = |directory| json!({ "type": "entra_secret", "tenant_id": directory, "client_id": "c", "client_secret": "s" });
    for directory in ["..", "a/b", "a?b", "@other.example"] {
        assert!(recipe(Cloud::Azure, &entra(directory), true).is_err(), "{directory}");
    }
    let expected = IssuerUrl::parse("https://login.microsoftonline.com/a.example/oauth2/v2.0/token").unwrap();
    assert_eq!(recipe(Cloud::Azure, &entra("a.example"), true).unwrap().exchanges[0].url, *expected);

    let google = json!({ "type": "service_account", "token_uri": "https://other.example/token" });
    assert_eq!(recipe(Cloud::Vertex, &google, true).err(), Some(KeyFileError::OwnTokenService));
    let aws =
        json!({ "type": "aws_keys", "access_key_id": "a", "secret_access_key": "s", "token_file": "/t" });
    assert!(matches!(recipe(bedrock(), &aws, true).err(), Some(KeyFileError::UnknownMember(_))));
}

#[test]
fn response_of_sts_gives_keys_and_its_errors_only_a_code() {
    let file = json!({ "type": "aws_keys", "access_key_id": "a", "secret_access_key": "s", "role_arn": "r" });
    let recipe = recipe(bedrock(), &file, true).unwrap();
    let read = |status, body: &str, now_s| -> Result<(Secret, Duration), RenewalError> {
        let mut progress = recipe.begin(None)?;
        recipe.exchanges[0].read(status, body.as_bytes(), &mut progress, Duration::from_secs(now_s))?;
        progress.finish()
    };
    let keys = "<Credentials><AccessKeyId>A</AccessKeyId><SecretAccessKey>S</SecretAccessKey>
        <SessionToken>\n T\n</SessionToken><Expiration>1970-01-01T01:00:00Z</Expiration></Credentials>";
    let (secret, lifetime) = read(StatusCode::OK, keys, 600).unwrap();
    assert_eq!((&*secret.text, lifetime), ("A S T", Duration::from_mins(50)));
    assert_eq!(read(StatusCode::OK, keys, 3_600).err(), Some(RenewalError::Expired));
    assert_eq!(read(StatusCode::OK, "<html>", 0).err(), Some(RenewalError::Malformed));
    let refusal = "<Error><Code>AccessDenied</Code><Message>hunter2</Message></Error>";
    let error = read(StatusCode::FORBIDDEN, refusal, 0).unwrap_err();
    assert_eq!(error.to_string(), "the token service responds with status 403 (AccessDenied)");
}

/// The case `post-vanilla` of AWS's description of Signature Version 4.
#[test]
fn signature_is_that_of_the_published_example() {
    let keys = AwsKeys {
        access_key_id: "AKIDEXAMPLE".to_owned(),
        secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
        session_token: None,
    };
    let request = SignedRequest {
        region: "us-east-1",
        service: "service",
        host: "example.amazonaws.com",
        target: "/",
        body: b"",
    };
    let headers = request.headers(&keys, Duration::from_mins(24_015_636)).unwrap();
    let (_, authorization) = headers.iter().find(|(name, _)| *name == "authorization").unwrap();
    assert!(authorization.ends_with("=5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"));
}
