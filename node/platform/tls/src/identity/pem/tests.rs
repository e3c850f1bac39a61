//! Tests which file formats are accepted, and which advice is given for the others.

use rcgen::{CertificateParams, KeyPair};

use super::*;

/// Returns a certificate and its key in PEM format.
fn pair() -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(vec!["shop.example".to_owned()]).unwrap().self_signed(&key);
    (certificate.unwrap().pem(), key.serialize_pem())
}

fn relabelled(pem: &str, label: &str) -> String {
    pem.replace("PRIVATE KEY", "CERTIFICATE").replace("CERTIFICATE", label)
}

#[test]
fn equivalent_labels_and_der_are_accepted() {
    let (certificate, secret) = pair();
    let der = certificates(certificate.as_bytes(), 1).unwrap();
    for label in ["X509 CERTIFICATE", "TRUSTED CERTIFICATE"] {
        assert_eq!(certificates(relabelled(&certificate, label).as_bytes(), 1).as_ref(), Ok(&der), "{label}");
    }
    assert_eq!(certificates(&der[0], 1).as_ref(), Ok(&der));

    let curve = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    let encrypted = relabelled(&secret, "ENCRYPTED PRIVATE KEY");
    let expected = key(secret.as_bytes()).unwrap();
    for file in [[curve, &secret].concat(), [&*certificate, &encrypted, &secret].concat()] {
        assert_eq!(key(file.as_bytes()).as_ref(), Ok(&expected), "{file}");
    }
    assert_eq!(key(expected.secret_der()).as_ref(), Ok(&expected));
}

#[test]
fn unsupported_format_is_reported_with_conversion_command() {
    let (certificate, secret) = pair();
    let der = key(secret.as_bytes()).unwrap();
    let encrypted =
        secret.replacen("-----\n", "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1);
    let archive = [0x30, 0x82, 4, 0, 2, 1, 3, 0x30, 0x82, 3, 0xc6];
    let binary = [0x30, 0x82, 5, 0, 0x30, 0x57, 6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 0x0d];
    let bundle = [0x30, 0x82, 4, 0, 6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 2];
    for (contents, of_certificate, of_key) in [
        (relabelled(&secret, "ENCRYPTED PRIVATE KEY").into_bytes(), "swapped", "openssl pkey"),
        (encrypted.into_bytes(), "swapped", "openssl pkey"),
        (relabelled(&secret, "OPENSSH PRIVATE KEY").into_bytes(), "OpenSSH", "ssh-keygen"),
        (relabelled(&secret, "PUBLIC KEY").into_bytes(), "a public key", "a public key"),
        (relabelled(&secret, "NEW CERTIFICATE REQUEST").into_bytes(), "request", "request"),
        (relabelled(&secret, "PKCS7").into_bytes(), "openssl pkcs7 -print_certs", "PKCS #7"),
        (relabelled(&secret, "DH PARAMETERS").into_bytes(), "only other data", "only other data"),
        (binary.to_vec(), "swapped", "openssl pkey"),
        (archive.to_vec(), "openssl pkcs12 -nokeys", "openssl pkcs12 -nocerts"),
        (bundle.to_vec(), "openssl pkcs7 -print_certs", "PKCS #7"),
        (b"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1J".to_vec(), "base64 -d", "base64 -d"),
        (b"<html>404</html>".to_vec(), "only other data", "only other data"),
        (b"\xef\xbb\xbf \r\n".to_vec(), "is empty", "is empty"),
        (b"-----BEGIN CERTIFICATE-----\nAAAA".to_vec(), "line 1 has no end", "line 1 has no end"),
    ] {
        let texts = [certificates(&contents, 1).unwrap_err(), key(&contents).unwrap_err()]
            .map(|error| error.to_string());
        assert!(texts[0].contains(of_certificate), "expected `{of_certificate}` in `{}`", texts[0]);
        assert!(texts[1].contains(of_key), "expected `{of_key}` in `{}`", texts[1]);
    }
    assert!(certificates(secret.as_bytes(), 1).unwrap_err().to_string().contains("swapped"));
    assert!(certificates(der.secret_der(), 1).unwrap_err().to_string().contains("swapped"));
    let binary = certificates(certificate.as_bytes(), 1).unwrap();
    for contents in [certificate.as_bytes(), &binary[0]] {
        assert!(key(contents).unwrap_err().to_string().contains("swapped"));
    }
}

#[test]
fn ignored_certificates_are_reported() {
    let (certificate, secret) = pair();
    assert_eq!(ignored_certificates([&*certificate, &secret, "a note"].concat().as_bytes()), None);
    let (_, end) = certificate.split_once('\n').unwrap();
    let bundle = relabelled(&secret, "PKCS7");
    for (more, what) in [(end, "whose beginning is missing"), (bundle.as_str(), "a PKCS #7 bundle")] {
        let problem = ignored_certificates([&*certificate, more].concat().as_bytes()).unwrap();
        assert!(problem.contains(what) && problem.contains("line "), "{problem}");
    }
}
