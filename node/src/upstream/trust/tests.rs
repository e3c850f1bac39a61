//! Tests of reloading CA files.

use super::*;
use crate::identity::testing::{Machine, authority};
use crate::testing::{policy, tenant};

#[test]
fn changed_ca_file_is_adopted_and_broken_one_keeps_last_good_version() {
    let (machine, trust) = (Machine::new(), Trust::default());
    let document = tenant("acme", &["DE"], &[("eu", "127.0.0.1:1".parse().unwrap())]);
    let of = |file: &str| {
        let tls = format!("[pools.eu]\ntls = {{ name = \"b.example\", ca = \"{file}\" }}");
        policy(&[document.replace("[pools.eu]", &tls)])
    };
    let (old, new) = (of("old.pem"), of("new.pem"));
    let config = |policy: &Policy| {
        let tls = policy.tenants[0].pools[0].1.tls.clone().unwrap();
        trust.config(&tls, Protocol::Http1)
    };
    let adopt = |policies: &[&Policy]| trust.adopt(&machine.world, Path::new("docs"), policies).len();
    assert_eq!((adopt(&[&old]), config(&old).is_none()), (1, true), "the file is missing");
    let first = authority("one");
    machine.disk.put("docs/old.pem", first.certificate());
    assert_eq!(adopt(&[&old]), 0);
    let known = config(&old).unwrap();
    machine.disk.put("docs/old.pem", first.certificate());
    assert_eq!(adopt(&[&old]), 0);
    assert!(Arc::ptr_eq(&config(&old).unwrap(), &known), "the contents are the same");
    machine.disk.put("docs/old.pem", "broken");
    assert_eq!(adopt(&[&old]), 1);
    assert!(Arc::ptr_eq(&config(&old).unwrap(), &known));
    machine.disk.put("docs/old.pem", authority("two").certificate());
    machine.disk.put("docs/new.pem", first.certificate());
    assert_eq!(adopt(&[&new, &old]), 0);
    assert!(!Arc::ptr_eq(&config(&old).unwrap(), &known));
    assert!(config(&new).is_some(), "requests can follow either policy while one replaces the other");
    assert_eq!((adopt(&[&new]), config(&old).is_none()), (0, true));
}
