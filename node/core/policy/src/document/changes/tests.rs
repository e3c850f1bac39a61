//! Tests of changes between whole documents.

use graticule_node_reader::source::Source;

use super::*;
use crate::document::load;
use crate::document::testing::{FLEET, shown, tenant, tenant_known_by};

mod documentation;

fn documents(fleet: &str, tenants: &[Source]) -> LoadedDocuments {
    load(&Source::new("fleet.toml", fleet), tenants).unwrap_or_else(|found| panic!("{}", shown(&found)))
}

/// Returns the changes as text. `+` marks those that widen permissions, and `-` those that narrow them.
fn described(before: &LoadedDocuments, after: &LoadedDocuments) -> Vec<String> {
    let mark = |effect| match effect {
        Effect::Widens => "+ ",
        Effect::Opens => "~ ",
        Effect::Narrows => "- ",
        Effect::Neutral => "",
    };
    changes(before, after).iter().map(|change| format!("{}{change}", mark(change.effect))).collect()
}

/// Returns the changes of tenant `a` between two tables of residency rules.
fn rules_change(before: &str, after: &str) -> Vec<String> {
    let [before, after] = [before, after].map(|rules| documents(FLEET, &[tenant("a", rules)]));
    let strip = |text: String| text.replacen("tenant a: ", "", 1);
    described(&before, &after).into_iter().map(strip).collect()
}

#[test]
fn layout_order_comments_and_version_are_no_changes() {
    let before = documents(FLEET, &[tenant("a", "allow = [\"set:EU\", \"country:US\"]"), tenant("b", EU)]);
    let reordered = FLEET
        .replace("[\"DE\", \"FR\"]", "[ \"FR\", \"DE\" ] # founders")
        .replace("version = 3", "version = 4");
    let mut same = tenant("a", "deny = []\nallow = [\"country:US\", \"set:EU\"]");
    same.text = String::from_utf8(same.text).unwrap().replace("version = 1", "version = 7").into();
    let after = documents(&reordered, &[tenant("b", EU), same]);
    assert_ne!(before.policy.digest, after.policy.digest);
    assert_eq!(changes(&before, &after), []);
    assert!(!widens(&before, &after));
}

#[test]
fn regions_are_reported_with_the_clients_that_they_are_allowed_for() {
    let american = |allow: &str| {
        format!("{EU}\nunknown = \"refuse\"\n[[residency.client]]\nwhen = [\"country:US\"]\nallow = {allow}")
    };
    assert_eq!(rules_change("allow = [\"any\"]", EU), ["- ch, gb, us no longer allowed"]);
    assert_eq!(
        rules_change(&american("[\"country:US\"]"), &american("[\"country:US\", \"country:FR\"]")),
        ["+ fr allowed"],
        "the other clients are served there already"
    );
    assert_eq!(
        rules_change(&american("[\"country:US\"]"), &american("[\"country:US\", \"country:CH\"]")),
        ["+ ch allowed for clients from US"]
    );
    assert_eq!(
        rules_change(EU, &american("[\"country:US\"]")),
        [
            "+ us allowed for clients from US",
            "- de, fr no longer allowed for clients from US, unknown countries"
        ]
    );
}

#[test]
fn order_of_regions_is_reported_without_an_effect_on_permissions() {
    let german = "allow = [\"country:DE\"]\nfallback = [[\"country:FR\"]]";
    assert_eq!(rules_change(EU, german), ["fr now in fallback tier 1"]);
    assert_eq!(rules_change(german, EU), ["fr now first choice"]);
    assert_eq!(rules_change("allow = [\"country:DE\"]", german), ["+ fr allowed in fallback tier 1"]);
}

#[test]
fn routes_are_compared_with_the_rules_that_they_replace() {
    let route = |path: &str| {
        format!("{EU}\n[[route]]\npath_prefix = \"{path}\"\nresidency = {{ allow = [\"country:US\"] }}")
    };
    let added = ["+ path /us: us allowed", "- path /us: de, fr no longer allowed", "route /us added"];
    assert_eq!(rules_change(EU, &route("/us")), added);
    let longer = rules_change(&route("/us"), &route("/us/x"));
    assert_eq!(
        longer,
        [
            "+ path /us: de, fr allowed",
            "- path /us: us no longer allowed",
            "route /us/x added",
            "route /us removed"
        ]
    );
    assert_eq!(rules_change(&route("/"), &route("/us")).len(), 4);
}

#[test]
fn same_change_of_general_rules_and_routes_is_reported_once() {
    let all = |allow: &str| {
        let route = |path: &str| format!("[[route]]\npath_prefix = \"{path}\"\nresidency = {{ {allow} }}\n");
        format!("{allow}\n{}{}", route("/x"), route("/y"))
    };
    assert_eq!(rules_change(&all("allow = [\"any\"]"), &all(EU)), ["- ch, gb, us no longer allowed"]);
}

#[test]
fn sets_of_countries_count_by_their_effect_on_rules() {
    let larger = FLEET.replace("[\"DE\", \"FR\"]", "[\"DE\", \"FR\", \"GB\"]");
    let tenants = [tenant("a", EU), tenant("b", "allow = [\"country:US\"]")];
    let [before, after] = [FLEET, &larger].map(|fleet| documents(fleet, &tenants));
    assert_eq!(described(&before, &after), ["fleet: set EU: GB added", "+ tenant a: gb allowed"]);
    assert_eq!(described(&after, &before), ["fleet: set EU: GB removed", "- tenant a: gb no longer allowed"]);
    let unused = FLEET.replace("[\"CH\", \"GB\"]", "[\"CH\"]");
    assert!(!widens(&documents(&unused, &tenants), &before));
}

#[test]
fn regions_are_compared_by_name() {
    // The first region is removed, so all others have another index.
    let line = FLEET.lines().find(|line| line.starts_with("ch = ")).unwrap();
    let without = FLEET.replace(line, "");
    let mut eu = tenant("a", EU);
    eu.text = String::from_utf8(eu.text).unwrap().replace("ch = { backends = [\"10.0.0.1:80\"] }", "").into();
    let [before, after] = [FLEET, &without].map(|fleet| documents(fleet, std::slice::from_ref(&eu)));
    assert_eq!(described(&before, &after), ["- fleet: region ch removed"]);
    assert_eq!(described(&after, &before), ["+ fleet: region ch added"]);
}

#[test]
fn new_tenant_widens_and_removed_one_narrows() {
    let [one, two] =
        [&[tenant("a", EU)][..], &[tenant("a", EU), tenant("b", EU)]].map(|all| documents(FLEET, all));
    assert_eq!(described(&one, &two), ["+ tenant b: added"]);
    assert_eq!(described(&two, &one), ["- tenant b: removed"]);
}

#[test]
fn requests_that_move_to_a_tenant_with_wider_rules_widen() {
    let everything = || tenant_known_by("rest", "path_prefix = \"/\"", "allow = [\"any\"]");
    let all = documents(FLEET, &[tenant("a", EU), everything()]);
    let rest = documents(FLEET, &[everything()]);
    assert_eq!(
        described(&all, &rest),
        ["- tenant a: removed", "+ tenant rest: takes over requests of tenant a"]
    );
    assert_eq!(
        described(&rest, &all),
        ["+ tenant a: added", "tenant a: takes over requests of tenant rest"],
        "its rules are stricter"
    );
}

#[test]
fn another_host_does_not_take_over_requests_that_remain_with_more_specific_claims() {
    let shop = |hosts: &str| tenant_known_by("shop", hosts, "allow = [\"any\"]");
    let before = documents(FLEET, &[tenant("a", EU), shop("host = \"shop.example\"")]);
    let after = documents(FLEET, &[tenant("a", EU), shop("hosts = [\"shop.example\", \"*.example\"]")]);
    assert_eq!(described(&before, &after), ["tenant shop: host *.example added"]);
    assert_eq!(described(&after, &before), ["tenant shop: host *.example removed"]);
}

#[test]
fn control_characters_do_not_reach_the_terminal() {
    let pool = |ca: &str| {
        let mut source = tenant("a", EU);
        let tls = format!("\"10.0.0.1:80\"], tls = {{ name = \"b\", ca = \"{ca}\" }}");
        source.text = String::from_utf8(source.text).unwrap().replacen("\"10.0.0.1:80\"]", &tls, 1).into();
        documents(FLEET, &[source])
    };
    let found = described(&pool("a.pem"), &pool("\\u001b[2J.pem"));
    assert_eq!(found, ["tenant a: pool in ch: tls.ca \u{fffd}[2J.pem instead of a.pem"]);
}

#[test]
fn rules_that_permit_more_widen_and_the_reverse_does_not() {
    let client = "unknown = \"refuse\"\n[[residency.client]]\nwhen = [\"country:US\"]\nallow = [\"set:EU\"]";
    let route = |path: &str| {
        format!("{EU}\n[[route]]\npath_prefix = \"{path}\"\nresidency = {{ allow = [\"any\"] }}")
    };
    let cases = [
        (EU.to_owned(), "allow = [\"set:EU\", \"country:CH\"]".to_owned()),
        ("allow = [\"any\"]\ndeny = [\"country:US\"]".to_owned(), "allow = [\"any\"]".to_owned()),
        (EU.to_owned(), format!("{EU}\nfallback = [[\"any\"]]")),
        (format!("{EU}\nreceive = \"allowed\""), EU.to_owned()),
        (format!("allow = [\"any\"]\n{client}"), "allow = [\"any\"]".to_owned()),
        (format!("{EU}\n{client}"), format!("{EU}\nhome = \"de\"\n{}", client.replace("refuse", "home"))),
        (route("/all/x"), route("/all")),
    ];
    for (narrow, wide) in cases {
        let [narrow, wide] = [narrow, wide].map(|rules| documents(FLEET, &[tenant("a", &rules)]));
        assert!(widens(&narrow, &wide), "{:?}", described(&narrow, &wide));
        assert!(!widens(&wide, &narrow), "{:?}", described(&wide, &narrow));
    }
}

const EU: &str = "allow = [\"set:EU\"]";

#[test]
fn default_response_timeout_differs_from_the_value_whose_digest_it_has() {
    let mut explicit = tenant("a", EU);
    explicit.text =
        String::from_utf8(explicit.text).unwrap().replace("] }", "], response_timeout = \"30s\" }").into();
    let before = documents(FLEET, &[explicit]);
    let after = documents(FLEET, &[tenant("a", EU)]);
    assert_eq!(before.policy.digest, after.policy.digest);
    assert!(!before.policy.is_same_as(&after.policy));
    assert!(described(&before, &after)[0].contains("response_timeout 1m instead of 30s"));
}

#[test]
fn requests_max_of_1024_differs_from_none_although_the_digest_stays() {
    let shared = format!("{FLEET}[pools.app.de]\nbackends = ['10.0.0.1:80']\n");
    let mut own = tenant("a", EU);
    own.text = String::from_utf8(own.text).unwrap().replace("] }", "], limits.requests_max = 1024 }").into();
    let before = documents(&shared, &[tenant("a", EU)]);
    for after in [
        documents(&format!("{shared}limits.requests_max = 1024"), &[tenant("a", EU)]),
        documents(&shared, &[own]),
    ] {
        assert_eq!(before.policy.digest, after.policy.digest);
        assert!(!before.policy.is_same_as(&after.policy));
        assert!(described(&before, &after)[0].contains("requests_max 1024 instead of unlimited"));
    }
}

#[test]
fn only_a_change_that_keeps_clients_out_and_does_nothing_else_restricts_access() {
    let loaded = |keys: &str| crate::document::testing::Example::new(keys).loaded();
    let old = "access = 'consumers'\nconsumers.app.keys = ['$app-key']";
    let revoked = "access = 'consumers'\nconsumers.app.keys = []";
    for (new, expected) in [
        (revoked.to_owned(), true),
        (format!("{old}\nnetworks.deny = ['192.0.2.1']"), true),
        (format!("{old}\nsuspended = true"), true),
        (old.to_owned(), false),
        (format!("{revoked}\nconsumers.other.keys = []"), false),
        (format!("{revoked}\ncompression = true"), false),
        (format!("{old}\nbudgets.all.rate = '5/s'"), false),
    ] {
        assert_eq!(only_restricts_access(&loaded(old), &loaded(&new)), expected, "{new}");
    }
}
