//! Recognises the names of models and the URLs with which clouds process prompts in more countries than a document says.
//!
//! Such names only cause warnings, because they are conventions: a deployment on Azure can have any name.

use std::collections::BTreeSet;

use graticule_geo::Country;

/// Returns what is known about a model, as the rest of a sentence, if that contradicts `countries`.
pub(super) fn doubt_about_model(model: &str, countries: Option<&BTreeSet<Country>>) -> Option<&'static str> {
    let countries = countries?;
    let name = model.to_ascii_lowercase();
    let has_word = |start: &str| {
        name.split(|letter: char| !letter.is_ascii_alphanumeric()).any(|word| word.starts_with(start))
    };
    let is_global = name
        .split(|letter: char| !letter.is_ascii_alphanumeric())
        .filter_map(|word| word.strip_prefix("global"))
        .any(|rest| GLOBAL_ENDINGS.contains(&rest));
    // The name of an inference profile is also the end of its ARN.
    let profile = name.rsplit('/').next().and_then(|name| name.split_once('.')).map(|(profile, _)| profile);
    let lacks = |codes: &[&str]| !countries.iter().any(|country| codes.contains(&country.as_str()));
    let is_one = countries.len() == 1;
    match profile {
        _ if is_global => Some("is named like a global model, which processes prompts in any country"),
        Some("eu") if is_one || lacks(&["DE", "ES", "FR", "IE", "IT", "SE"]) => {
            Some("is an inference profile that processes prompts in several European countries")
        }
        Some("apac") if is_one || lacks(&["AU", "IN", "JP", "KR", "SG"]) => Some(
            "is an inference profile that processes prompts in several countries of Asia and the Pacific",
        ),
        Some("us" | "us-gov") if lacks(&["US"]) => {
            Some("is an inference profile that processes prompts in the USA")
        }
        Some("jp") if lacks(&["JP"]) => Some("is an inference profile that processes prompts in Japan"),
        Some("au") if lacks(&["AU"]) => Some("is an inference profile that processes prompts in Australia"),
        _ if is_one && lacks(&["US"]) && (has_word("datazone") || name.contains("data-zone")) => {
            Some("is named like a deployment in a data zone, which has several countries")
        }
        _ => None,
    }
}

/// Returns whether a URL is known to process prompts outside of `countries`.
pub(super) fn is_global_url(host: &str, path: &str, countries: &BTreeSet<Country>) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let has_usa = countries.iter().any(|country| country.as_str() == "US");
    GLOBAL_HOSTS.contains(&host.as_str())
        || (!has_usa && AMERICAN_HOSTS.contains(&host.as_str()))
        || path.ends_with("/locations/global")
        || path.contains("/locations/global/")
}

/// What follows `global` in the names of Azure's types of deployments.
const GLOBAL_ENDINGS: [&str; 6] = ["", "standard", "std", "batch", "provisioned", "provisionedmanaged"];
const GLOBAL_HOSTS: [&str; 3] =
    ["aiplatform.googleapis.com", "generativelanguage.googleapis.com", "openrouter.ai"];
/// They are global unless an account or a request is limited to the USA.
const AMERICAN_HOSTS: [&str; 2] = ["api.anthropic.com", "api.openai.com"];

#[cfg(test)]
mod tests {
    use super::*;

    fn countries(codes: &str) -> BTreeSet<Country> {
        codes.split(' ').map(|code| code.parse().unwrap()).collect()
    }

    #[test]
    fn name_is_doubted_only_if_it_contradicts_the_countries() {
        for (model, codes, is_doubted) in [
            ("global.anthropic.claude-sonnet-4-5-20250929-v1:0", "DE FR", true),
            ("arn:aws:bedrock:eu-central-1:1:inference-profile/global.anthropic.claude", "DE", true),
            ("gpt-4o-GlobalStandard", "SE", true),
            ("gpt-4.1_global", "SE", true),
            ("globalization-helper", "SE", false),
            ("eu.anthropic.claude", "DE", true),
            ("eu.anthropic.claude", "DE ES FR IE IT SE", false),
            ("us.anthropic.claude", "DE FR", true),
            ("us.anthropic.claude", "US", false),
            ("anthropic.claude", "DE", false),
            ("gpt-4o-datazone", "SE", true),
            ("gpt-4o-datazone", "SE FR", false),
        ] {
            assert_eq!(doubt_about_model(model, Some(&countries(codes))).is_some(), is_doubted, "{model}");
            assert_eq!(doubt_about_model(model, None), None);
        }
    }

    #[test]
    fn regional_urls_are_not_global() {
        for (host, path, codes, is_global) in [
            ("aiplatform.googleapis.com", "/v1", "US", true),
            ("private.example", "/v1/projects/p/locations/global", "BE", true),
            (
                "europe-west1-aiplatform.googleapis.com",
                "/v1/projects/global/locations/europe-west1",
                "BE",
                false,
            ),
            ("api.openai.com", "/v1", "IE", true),
            ("api.openai.com", "/v1", "US", false),
            ("eu.api.openai.com", "/v1", "IE", false),
        ] {
            assert_eq!(is_global_url(host, path, &countries(codes)), is_global, "{host}");
        }
    }
}
