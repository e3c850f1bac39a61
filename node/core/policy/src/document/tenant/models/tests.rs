//! Tests of providers, models and their routes in documents.

use graticule_node_http::headers::Headers;

use crate::document::changes::{changes, widens};
use crate::document::testing::{PROVIDERS, load_models, shown};
use crate::gate::AttestedProviders;

const TENANT: &str = "residency.allow = ['set:EU']
access = 'anyone'
models.chat.targets = ['eu/large', 'us/org/large']
route = [{ path_prefix = '/v1', model_api = true }, { path_prefix = '/ask', prompt = { model = 'chat', user = '{{text}}' } }]";

/// Returns the errors or warnings after a replacement in both documents.
fn messages(old: &str, new: &str) -> String {
    let loaded = load_models(&PROVIDERS.replace(old, new), &TENANT.replace(old, new));
    shown(&loaded.map_or_else(|errors| errors, |loaded| loaded.warnings))
}

#[test]
fn tenant_with_models_needs_no_pool() {
    let loaded = load_models(PROVIDERS, TENANT).unwrap();
    assert_eq!(shown(&loaded.warnings), "");
    assert_eq!(loaded.policy.tenants[0].served_in().iter().count(), 2);
    assert!(loaded.policy.fleet.providers.iter().all(|provider| &*provider.base_path == "/v1"));
}

#[test]
fn mistakes_are_named() {
    for (old, new, expected) in [
        ("access = 'anyone'", "", "`model_api` without `access`"),
        ("access = 'anyone'", "", "`prompt` without `access`"),
        ("'eu/large'", "'ue/large'", "unknown provider `ue`"),
        ("'eu/large'", "'large'", "expected `PROVIDER/MODEL`"),
        ("'eu/large'", "'private/large'", "no target of `chat` is permitted"),
        ("'eu/large'", "{ target = 'eu/large', weight = 2 }", "a single `weight`"),
        ("'eu/large'", "{ weight = 2 }", "`target`"),
        ("model = 'chat'", "model = 'chats'", "unknown model `chats`"),
        ("{{text}}", "{text}", "single braces"),
        ("key = 'eu'", "prices.large.input = '1'", "responses cost nothing"),
        ("access =", "budgets.tokens.rate = '9/m'\naccess =", "counts requests"),
        ("access =", "budgets.spend.quota = '2.50/month'\naccess =", "amount of money"),
        ("models.chat", "models.chat-4.1", "quote a name that has a dot"),
        ("'/ask',", "'/ask', model_api = true,", "in one route"),
        ("'/ask',", "'/ask', cache = true,", "does not apply to models"),
        (", countries = ['any']", "", "`countries`"),
        ("countries = ['any']", "countries = []", "at least one"),
        ("countries = ['any']", "countries = ['set:EEA']", "unknown set"),
        ("de.example/v1", "de.example/v1/chat/completions", "remove `/chat/completions`"),
        ("key = 'eu'", "prices.large.input = -2.5", "at most 9 decimal places"),
    ] {
        assert!(messages(old, new).contains(expected), "{new}: {}", messages(old, new));
    }
}

#[test]
fn key_in_a_document_is_refused_and_not_quoted() {
    for (old, new) in [
        ("key = 'eu'", "key = 'sk-hunter2'"),
        ("eu.example", "eu.example/v1?key=hunter2"),
        ("eu.example", "a:hunter2@eu.example"),
    ] {
        let found = messages(old, new);
        assert!(found.contains("error") && !found.contains("hunter2"), "{found}");
    }
}

#[test]
fn change_widens_if_prompts_can_go_elsewhere() {
    let before = load_models(PROVIDERS, TENANT).unwrap();
    for (old, new, is_wider) in [
        ("country:US", "country:FR", true),
        ("'us/org/large'", "'de/large'", true),
        ("eu.example", "other.example", true),
        ("allow = ['set:EU']", "allow = ['set:EU', 'label:no-retention']", true),
        ("countries = ['set:EU']", "countries = ['any']", false),
        ("'eu/large', 'us/org/large'", "'us/org/large', 'eu/large'", false),
        ("key = 'eu'", "key = 'eu', prices.large.input = '1'", false),
        ("'eu/large'", "{ target = 'eu/large', weight = 2 }", false),
        ("access =", "models.chat.first_token_timeout = '5s'\naccess =", false),
        ("access =", "models.chat.context_failover = true\naccess =", false),
        ("{{text}}", "Say {{text}}", false),
    ] {
        let after = load_models(&PROVIDERS.replace(old, new), &TENANT.replace(old, new)).unwrap();
        assert!(!changes(&before, &after).is_empty(), "{new}");
        assert_eq!(widens(&before, &after), is_wider, "{new}");
    }
}

#[test]
fn attested_provider_is_recognised_by_its_url_or_its_location() {
    let eu = |providers: &str| load_models(providers, TENANT).unwrap().policy.fleet.providers.swap_remove(1);
    let mut headers = Headers::new();
    AttestedProviders::write([eu(PROVIDERS)].iter(), &mut headers);
    let attested = AttestedProviders::read(&headers).unwrap();
    let moved = PROVIDERS.replace("eu.example", "other.example");
    assert!(attested.contains(&eu(&moved)));
    assert!(attested.contains(&eu(&PROVIDERS.replace("set:EU", "country:DE"))));
    assert!(!attested.contains(&eu(&moved.replace("set:EU", "country:US"))));
}
