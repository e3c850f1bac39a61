//! The countries of the regions of AWS, Google Cloud and Azure, and where the URL of a provider names a region.
//!
//! A region that is missing here causes no warning.

/// Returns the known regions that a provider names, each with its country. `signed` is the region of Bedrock's signatures.
pub(super) fn named_regions(host: &str, path: &str, signed: Option<&str>) -> Vec<(String, &'static str)> {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let domains = [
        (".amazonaws.com", AWS),
        (".api.aws", AWS),
        (".googleapis.com", GOOGLE),
        (".api.cognitive.microsoft.com", AZURE),
    ];
    let mut names = Vec::from_iter(signed.map(|region| (region, AWS)));
    for (domain, regions) in domains {
        let labels = host.strip_suffix(domain).unwrap_or_default().split('.');
        names.extend(labels.map(|label| (label.trim_end_matches("-aiplatform"), regions)));
    }
    let location = path.rsplit_once("/locations/").and_then(|(_, rest)| rest.split('/').next());
    names.extend(location.map(|region| (region, GOOGLE)));
    names.into_iter().filter_map(|(name, regions)| Some((name.to_owned(), country(name, regions)?))).collect()
}

fn country(name: &str, regions: &'static str) -> Option<&'static str> {
    let mut countries = regions.split(", ").filter_map(|entry| entry.split_once(' '));
    countries.find(|(_, names)| names.split(' ').any(|known| known == name)).map(|(country, _)| country)
}

const AWS: &str = "AE me-central-1, AU ap-southeast-2 ap-southeast-4, BH me-south-1, BR sa-east-1, \
    CA ca-central-1 ca-west-1, CH eu-central-2, DE eu-central-1, ES eu-south-2, FR eu-west-3, GB eu-west-2, \
    HK ap-east-1, ID ap-southeast-3, IE eu-west-1, IL il-central-1, IN ap-south-1 ap-south-2, IT eu-south-1, \
    JP ap-northeast-1 ap-northeast-3, KR ap-northeast-2, MX mx-central-1, MY ap-southeast-5, NZ ap-southeast-6, \
    SE eu-north-1, SG ap-southeast-1, TH ap-southeast-7, TW ap-east-2, \
    US us-east-1 us-east-2 us-west-1 us-west-2 us-gov-east-1 us-gov-west-1, ZA af-south-1";

const GOOGLE: &str = "AU australia-southeast1 australia-southeast2, BE europe-west1, BR southamerica-east1, \
    CA northamerica-northeast1 northamerica-northeast2, CH europe-west6, CL southamerica-west1, \
    DE europe-west3 europe-west10, ES europe-southwest1, FI europe-north1, FR europe-west9, GB europe-west2, \
    HK asia-east2, ID asia-southeast2, IL me-west1, IN asia-south1 asia-south2, IT europe-west8 europe-west12, \
    JP asia-northeast1 asia-northeast2, KR asia-northeast3, MX northamerica-south1, NL europe-west4, \
    PL europe-central2, QA me-central1, SA me-central2, SE europe-north2, SG asia-southeast1, TH asia-southeast3, \
    TW asia-east1, US us us-central1 us-east1 us-east4 us-east5 us-south1 us-west1 us-west2 us-west3 us-west4, \
    ZA africa-south1";

const AZURE: &str = "AE uaecentral uaenorth, AT austriaeast, AU australiacentral australiaeast australiasoutheast, \
    BR brazilsouth brazilsoutheast, CA canadacentral canadaeast, CH switzerlandnorth switzerlandwest, \
    DE germanynorth germanywestcentral, ES spaincentral, FR francecentral francesouth, GB uksouth ukwest, \
    HK eastasia, ID indonesiacentral, IE northeurope, IL israelcentral, IN centralindia southindia westindia, \
    IT italynorth, JP japaneast japanwest, KR koreacentral koreasouth, MX mexicocentral, NL westeurope, \
    NO norwayeast norwaywest, NZ newzealandnorth, PL polandcentral, QA qatarcentral, SE swedencentral, \
    SG southeastasia, US centralus eastus eastus2 northcentralus southcentralus westcentralus westus westus2 westus3, \
    ZA southafricanorth southafricawest";

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use crate::document::check_fleet;
    use crate::document::testing::{FLEET, shown};

    #[test]
    fn region_outside_the_countries_of_a_provider_or_model_is_a_warning() {
        for (url, keys, expected) in [
            ("bedrock-runtime.eu-west-2.amazonaws.com", "cloud = 'bedrock'", "`eu-west-2` is in GB"),
            ("bedrock-runtime.eu-west-2.amazonaws.com", "models.a.countries = ['any']", ""),
            ("bedrock-runtime.eu-west-3.amazonaws.com", "cloud = 'bedrock'", ""),
            ("bedrock-runtime.eu-west-3.amazonaws.com", "models.a.countries = ['country:DE']", "is in FR"),
            ("bedrock-runtime.eu-west-9.amazonaws.com", "", ""),
            ("a.example", "cloud = 'bedrock'\nregion = 'eu-central-2'", "\"country:CH\""),
            ("a.example/v1/projects/p/locations/europe-west6", "cloud = 'vertex'", "is in CH"),
            ("us-east5-aiplatform.googleapis.com/v1/projects/p/locations/europe-west3", "", "is in US"),
            ("aiplatform.us.rep.googleapis.com", "", "is in US"),
            ("uksouth.api.cognitive.microsoft.com", "cloud = 'azure'", "is in GB"),
            ("uksouth.openai.azure.com", "cloud = 'azure'", ""),
        ] {
            let text = format!(
                "{FLEET}[providers.a]\napi = 'openai'\ncountries = ['set:EU']\nurl = 'https://{url}'\n{keys}"
            );
            let found = shown(&check_fleet(&Source::new("fleet.toml", text)).1);
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{url}: {found}");
        }
    }
}
