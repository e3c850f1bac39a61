//! Tests how changes of request policies are described, and whether they permit more.

use super::*;
use crate::document::changes::Effect::{self, Narrows, Neutral, Widens};
use crate::document::changes::changes;

fn effects(before: &LoadedDocuments, after: &LoadedDocuments) -> Vec<(String, Effect)> {
    changes(before, after).into_iter().map(|change| (change.text, change.effect)).collect()
}

#[test]
fn stricter_rules_narrow_and_their_reversal_widens() {
    let keys = |keys: &str, access: &str| format!("access = {access}\nconsumers.app.keys = [{keys}]");
    let route =
        |table: &str| format!("{}\nroute = [{{ path_prefix = '/a', {table} }}]", keys("", "'anyone'"));
    for (lax, strict, text) in [
        (
            keys("'$app-key', '$old-key'", "'consumers'"),
            keys("'$app-key'", "'consumers'"),
            // `printf old-key | sha256sum`
            "consumer app changed (key 762c08fc removed)",
        ),
        (keys("", "'anyone'"), keys("", "'consumers'"), "access changed"),
        (keys("", "{ GET = 'anyone', '*' = 'consumers' }"), keys("", "{ scopes = ['a'] }"), "access changed"),
        (keys("", "'anyone'"), route("access = 'consumers'"), "path /a: access added"),
        (keys("", "'anyone'"), route("respond = { status = 503 }"), "path /a: respond added"),
        (
            "networks.allow = ['10.0.0.0/8']".into(),
            "networks.allow = ['10.1.0.0/16']".into(),
            "networks changed",
        ),
        (String::new(), "networks.deny = ['10.0.0.0/8']".into(), "networks added"),
        ("cors.origins = ['*']".into(), String::new(), "cors removed"),
    ] {
        let [lax, strict] = [lax, strict].map(|policies| load(&policies, &[]).unwrap());
        assert_eq!(effects(&lax, &strict), [(text.to_owned(), Narrows)]);
        assert_eq!(effects(&strict, &lax)[0].1, Widens, "{text}");
    }
}

#[test]
fn changed_file_is_a_change_of_its_table() {
    let policies = "networks.deny = ['file:a.txt']\nerror_pages.404 = 'a.html'";
    let with = |list: &[u8], page: &[u8]| load(policies, &[("a.txt", list), ("a.html", page)]).unwrap();
    let before = with(b"::1", b"a");
    assert_eq!(effects(&before, &with(b"::1\n::2", b"a")), [("networks changed".to_owned(), Narrows)]);
    assert_eq!(effects(&before, &with(b"::2", b"a")), [("networks changed".to_owned(), Widens)]);
    assert_eq!(effects(&before, &with(b"::1", b"b")), [("error_pages changed".to_owned(), Neutral)]);
}
