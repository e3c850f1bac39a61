//! Renders every page with hostile text in every field, and checks what users must be told.

use graticule_node_api::tenants::{
    CallPage, CallPlace, Coverage, DailyUsage, Figures, LocationRow, Locations, LoggedCall, UsageRow,
};
use graticule_node_api::{Domain, DomainError, DomainRecord, QuotaUsage};
use graticule_node_openapi::Description;
use serde_json::json;

use crate::applications::{Access, AccessState, Act, Application, Field, Key, Listing, OfferedScope};
use crate::form::{Attempt, Fields, Mistake};
use crate::query::{CallsQuery, LocationsQuery, UsageQuery};
use crate::route::{Action, Verb};
use crate::view::{
    AccessPage, Api, ApiPage, ApisPage, ApplicationPage, ApplicationsPage, Callers, CallsPage, DomainsPage,
    ErrorPage, Frame, IssuedKeyPage, KeysPage, KnownKey, KnownKeys, LocationsPage, Names, Rule, SignInPage,
    UsagePage, User,
};

const HOSTILE: &str = "\"'><xss onload=x>\u{2069}\u{202e}";

fn frame(text: &str, is_admin: bool) -> Frame {
    let user = User {
        name: text.into(),
        is_admin,
        teams: vec![text.into()],
        lacks_teams: false,
        token: text.into(),
    };
    Frame { title: text.into(), user: Some(user), now_s: 1_800_000_000, ..Frame::default() }
}

fn listing(text: &str) -> Listing {
    let act = || Some(Act { by: text.into(), at_s: 1, reason: text.into() });
    let access = |scope: &str, state| Access { scope: scope.into(), state, request: act(), decision: act() };
    let application = Application {
        id: text.into(),
        name: text.into(),
        description: text.into(),
        team: Some(text.into()),
        created: act(),
        access: vec![
            access(text, AccessState::Requested),
            access("billing", AccessState::Requested),
            access("orders", AccessState::Granted),
        ],
        keys: vec![Key { id: text.into(), label: text.into(), issued: act(), ..Key::default() }],
    };
    let offer = |scope: String| OfferedScope { scope, apis: vec![text.into()], is_preview: false };
    let offered = [text.into(), format!("{text}2"), "orders".into()].map(offer).into();
    Listing { applications: vec![application], offered, ..Listing::default() }
}

fn description(text: &str) -> Description {
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": text, "version": text, "description": "For wholesalers." },
        "paths": {
            "/orders/{id}": { "get": { "summary": text, "tags": ["Tracking"], "description": "Shows the parcel in a list." } },
            "/o'rders": { "get": { "summary": "List the orders" }, "post": { "summary": "Place one", "deprecated": true } },
        },
    });
    Description::read(document.to_string().as_bytes()).unwrap()
}

fn api<'a>(text: &'a str, description: &'a Description) -> Api<'a> {
    Api {
        name: text,
        description,
        path_prefix: "/v1",
        origin: Some("https://api.example".into()),
        scope: Some(text),
        is_draft: true,
        is_deprecated: true,
        sunset_s: Some(1),
        deprecation_link: Some(text),
    }
}

fn attempt(action: Action, body: &str, field: Field, message: &str) -> Attempt {
    let mistake = Mistake { field: Some(field), message: message.into() };
    Attempt { action, fields: Fields::parse(body.as_bytes()), mistake }
}

fn pages_of_applications(text: &str, frame: &Frame, listing: &Listing) -> Vec<String> {
    let attempt = attempt(Action::Create, &format!("name={text}&description={text}"), Field::Name, text);
    let attempt = Some(&attempt);
    vec![
        ApplicationsPage { listing, attempt }.render(frame),
        ApplicationPage { listing, application: &listing.applications[0], attempt }.render(frame),
        AccessPage { listing, attempt }.render(frame),
        KeysPage { listing, attempt }.render(frame),
    ]
}

fn pages_of_traffic(text: &str, frame: &Frame, coverage: &Coverage) -> Vec<String> {
    let some = || Some(text.to_owned());
    let names = &Names::from([(text.into(), text.into())]);
    let figures = Figures { requests: 3, server_errors: 1, ..Figures::default() };
    let rows = vec![UsageRow {
        day: some(),
        consumer: some(),
        api: some(),
        operation: some(),
        last_day: text.into(),
        figures,
    }];
    let usage = &DailyUsage {
        total: figures,
        days: rows.clone(),
        operations: rows.clone(),
        consumers: rows,
        truncated: true,
        coverage: coverage.clone(),
    };
    let quota = QuotaUsage { budget: text.into(), consumer: some(), unit: some(), ..QuotaUsage::default() };
    let key = KnownKey { application: text.into(), label: text.into(), is_revoked: true };
    let keys = &KnownKeys::from([(text.into(), key)]);
    let call = LoggedCall {
        consumer: some(),
        key: some(),
        api: some(),
        operation: some(),
        method: text.into(),
        reason: some(),
        detail: some(),
        request_id: text.into(),
        receiving: Some(CallPlace { region: text.into(), country: text.into() }),
        ..LoggedCall::default()
    };
    let page = &CallPage { calls: vec![call], next: some(), coverage: coverage.clone() };
    let query = &CallsQuery {
        api: some(),
        operation: some(),
        request_id: some(),
        cursor: some(),
        ..CallsQuery::default()
    };
    let row =
        LocationRow { day: text.into(), receiving_country: some(), serving_country: some(), requests: 1 };
    let locations = &Locations { rows: vec![row], coverage: coverage.clone() };
    let rules = &[Rule { applies_to: text.into(), receiving: vec![text.into()], ..Rule::default() }];
    vec![
        UsagePage { query: &UsageQuery { days: 7, consumer: some() }, names, usage, quotas: Some(&[quota]) }
            .render(frame),
        CallsPage { query, names, keys, page, retention_days: Some(7) }.render(frame),
        LocationsPage { query: LocationsQuery { days: 7 }, rules, locations, has_evidence: true }
            .render(frame),
    ]
}

fn other_pages(text: &str, frame: &Frame) -> Vec<String> {
    let description = description(text);
    let apis = &[Api { origin: Some(text.into()), ..api(text, &description) }];
    let rows = &[UsageRow { consumer: Some(text.into()), api: Some(text.into()), ..UsageRow::default() }];
    let record = DomainRecord {
        r#type: text.into(),
        name: text.into(),
        value: text.into(),
        purpose: text.into(),
        required: true,
        set: None,
    };
    let domain = Domain {
        host: text.into(),
        state: text.into(),
        issuer: Some(text.into()),
        status: Some(text.into()),
        errors: Some(vec![DomainError { code: text.into(), detail: text.into() }]),
        records: Some(vec![record]),
        ..Domain::default()
    };
    vec![
        ApisPage { apis, search: text }.render(frame),
        ApiPage {
            api: &apis[0],
            callers: Some(Callers { days: 30, rows, coverage: &Coverage::default(), names: &Names::new() }),
        }
        .render(frame),
        IssuedKeyPage { application: text, secret: text, apis, is_confirmed: false }.render(frame),
        DomainsPage { domains: &[domain] }.render(frame),
        SignInPage { start: Some(text), failure: Some(text), is_signed_out: false }.render(frame),
        ErrorPage { status: 404, message: text, request_id: Some(text) }.render(frame),
    ]
}

fn all_pages(text: &str, frame: &Frame) -> Vec<String> {
    let traffic = pages_of_traffic(text, frame, &Coverage::default());
    [pages_of_applications(text, frame, &listing(text)), traffic, other_pages(text, frame)].concat()
}

#[test]
fn text_adds_no_markup_to_any_page() {
    let markup = |page: &str| page.matches(['<', '>', '"']).collect::<String>();
    for is_admin in [false, true] {
        let harmless = all_pages("harmless", &frame("harmless", is_admin));
        for (hostile, harmless) in all_pages(HOSTILE, &frame(HOSTILE, is_admin)).iter().zip(harmless) {
            assert!(markup(hostile) == markup(&harmless), "{hostile}");
            assert!(hostile.split_once("<main").unwrap().1.contains("xss onload"), "{hostile}");
            assert!(!hostile.contains(['\u{2069}', '\u{202e}']), "{hostile}");
        }
    }
}

#[test]
fn pages_have_nothing_inline_or_from_other_origins() {
    for page in all_pages("text", &frame("text", true)) {
        assert_eq!(page.matches("<script").count(), page.matches("<script defer src=\"/assets/").count());
        for forbidden in ["<style", " style=", "=\"http", "=\"//", "&#60;div", "&#60;span", "&#60;form"] {
            assert!(!page.contains(forbidden), "{forbidden} in {page}");
        }
        assert_eq!(
            page.matches("method=\"post\"").count(),
            page.matches("name=\"token\" value=\"text\"").count()
        );
        let mut ids: Vec<_> =
            page.split(" id=\"").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
        ids.sort_unstable();
        assert!(ids.windows(2).all(|pair| pair[0] != pair[1]), "{ids:?}");
    }
}

#[test]
fn a_refused_form_keeps_what_was_typed() {
    let listing = &listing("a");
    let action = Action::Edit { application: "a".into(), verb: Verb::Request };
    let attempt = attempt(action, "scope=a2&reason=my+words", Field::Reason, "Too long.");
    let page = ApplicationPage { listing, application: &listing.applications[0], attempt: Some(&attempt) };
    let page = page.render(&frame("a", false));
    assert!(page.contains("value=\"a2\" checked"));
    assert_eq!(page.matches(">my words</textarea>").count(), 1);
    assert_eq!(page.matches("aria-invalid").count(), 1);
    assert!(page.contains("role=\"alert\">Too long.<") && page.contains("class=\"mistake\">Too long.<"));
}

#[test]
fn a_note_returns_only_to_the_form_of_its_scope() {
    let listing = &listing("a");
    for (verb, scope, is_unfolded) in [(Verb::Reject, "billing", false), (Verb::Withdraw, "orders", true)] {
        let action = Action::Edit { application: "a".into(), verb };
        let attempt = attempt(action, &format!("scope={scope}&reason=my+words"), Field::Reason, "Too long.");
        let page = AccessPage { listing, attempt: Some(&attempt) }.render(&frame("a", true));
        let items: Vec<_> = page.split("<li>").filter(|item| item.contains("my words")).collect();
        assert!(items.len() == 1 && items[0].contains(&format!("value=\"{scope}\"")), "{page}");
        assert_eq!(page.contains("<details open>"), is_unfolded);
    }
}

#[test]
fn developers_are_offered_nothing_that_needs_an_admin() {
    let [developer, admin] =
        [false, true].map(|is_admin| all_pages("a", &frame("a", is_admin)).swap_remove(1));
    for target in ["/approve\"", "/reject\"", "\"/access\"", "\"/domains\"", "\"/locations\""] {
        assert!(admin.contains(target) && !developer.contains(target), "{target}");
    }
}

#[test]
fn usage_says_when_it_lacks_the_calls_with_revoked_keys() {
    let usage = &DailyUsage::default();
    for (is_admin, consumer, is_said) in [(false, None, true), (true, Some("a"), true), (true, None, false)] {
        let query = &UsageQuery { days: 7, consumer: consumer.map(str::to_owned) };
        let page =
            UsagePage { query, names: &Names::new(), usage, quotas: None }.render(&frame("a", is_admin));
        assert_eq!(page.contains("without calls with revoked keys"), is_said, "{page}");
    }
}

#[test]
fn a_read_only_tenant_has_a_notice_and_no_forms() {
    let listing = Listing { is_read_only: true, ..listing("a") };
    for page in pages_of_applications("a", &frame("a", true), &listing) {
        assert!(page.contains("is read-only") && !page.contains("action=\"/applications"), "{page}");
    }
}

#[test]
fn a_page_says_what_it_lacks() {
    let frame = frame("a", true);
    let listing = Listing { missing_nodes: vec!["fra-1".into()], ..listing("a") };
    let missing = json!([{ "node": "fra-1", "error": "no response" }]);
    let coverage = Coverage {
        missing_nodes: serde_json::from_value(missing).unwrap(),
        lost_calls: 2,
        ..Coverage::default()
    };
    let traffic = pages_of_traffic("a", &frame, &coverage);
    assert!(traffic.iter().all(|page| page.contains("2 calls could not be recorded")));
    for page in [pages_of_applications("a", &frame, &listing), traffic].concat() {
        assert!(page.contains("Data is missing from 1 node (fra-1)"), "{page}");
    }
}

#[test]
fn search_finds_apis_and_operations_by_all_words() {
    let description = description("Shop");
    let search = |search| ApisPage { apis: &[api("shop", &description)], search }.render(&frame("a", false));
    assert_eq!(search("SHOP").matches("<li>").count(), 3);
    assert_eq!(search("shop get").matches("<li>").count(), 2);
    assert!(search("place POST").contains("Place one") && !search("place POST").contains("List the orders"));
    assert!(search("place").contains("(deprecated)") && !search("list").contains("(deprecated)"));
    assert!(search("place get").contains("Nothing matches"));
}

#[test]
fn search_finds_pasted_requests_tags_and_words_of_descriptions() {
    let description = description("Shop");
    let api = api("shop", &description);
    let paths = |search: &str| {
        let found = api.search(&search.split(' ').collect::<Vec<_>>())?;
        Some(found.iter().map(|operation| operation.path.as_str()).collect::<Vec<_>>())
    };
    for search in [
        "GET /v1/orders",
        "/v1/orders/17",
        "/orders/17",
        "GET https://api.example/v1/orders/17?a=b",
        "tracking",
        "Parcel",
    ] {
        assert_eq!(paths(search), Some(vec!["/orders/{id}"]), "{search}");
    }
    assert_eq!(paths("list"), Some(vec!["/o'rders", "/orders/{id}"]));
    assert_eq!(paths("wholesalers"), Some(Vec::new()));
    assert_eq!([paths("GET /v2/orders"), paths("POST /v1/orders/17")], [None, None]);
}

#[test]
fn no_example_is_given_that_lacks_an_input() {
    let required = json!([{ "name": "day", "in": "query", "required": true }]);
    let paths = json!({ "/a": { "get": { "parameters": required }, "post": {} }, "/b/{id}": { "get": {} } });
    let demanding =
        Description::read(json!({ "openapi": "3.1.0", "paths": paths }).to_string().as_bytes()).unwrap();
    let simple = description("Shop");
    let apis = [api("reports", &demanding), api("shop", &simple)];
    let page = |apis| {
        IssuedKeyPage { application: "a", secret: "b", apis, is_confirmed: true }.render(&frame("a", false))
    };
    assert!(!page(&apis[..1]).contains("curl") && page(&apis[..1]).contains("/apis/reports"));
    assert!(page(&apis).contains("rders") && page(&apis).contains("/apis/shop"));
}

#[test]
fn a_deprecation_links_to_its_page() {
    let description = description("Shop");
    for (link, url) in
        [("/v2", "https://api.example/v2"), ("https://docs.example/v2", "https://docs.example/v2")]
    {
        let api = &Api { deprecation_link: Some(link), ..api("shop", &description) };
        assert!(
            ApiPage { api, callers: None }.render(&frame("text", false)).contains(&format!("href=\"{url}\""))
        );
    }
}

#[test]
fn the_example_needs_no_parameters_and_is_quoted() {
    let description = description("Shop");
    let curl = api("shop", &description).curl("secret").unwrap();
    assert_eq!(curl, r"curl -H 'x-api-key: secret' 'https://api.example/v1/o'\''rders'");
}
