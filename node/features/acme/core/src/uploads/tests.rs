//! Tests of where uploaded keys go, and which hosts they serve.

use graticule_node_policy::document::changes::Move;
use graticule_node_policy::document::testing::{loaded, tenant_known_by};

use super::*;

const ANY: &str = "allow = ['any']";
const EU: &str = "allow = ['set:EU']\nreceive = 'allowed'";
const US: &str = "allow = ['country:US']\nreceive = 'allowed'";
const NOW: u64 = 1_000_000;
const DAY: u64 = 86_400;

/// Each tenant has an id, a host and rules.
fn policy(tenants: &[[&str; 3]]) -> Arc<Policy> {
    let source = |[id, host, rules]: &[&str; 3]| tenant_known_by(id, &format!("host = '{host}'"), rules);
    Arc::new(loaded(&tenants.iter().map(source).collect::<Vec<_>>()).policy)
}

fn shop(rules: &str) -> Arc<Policy> {
    policy(&[["shop", "shop.example", rules]])
}

fn node(region: &str, policy: Arc<Policy>) -> UploadStore {
    UploadStore::new(region.parse().unwrap(), policy, 0, Vec::new(), NOW)
}

fn upload(store: &mut UploadStore, names: &[&str]) -> Result<(), UploadRefusal> {
    let names = names.iter().map(ToString::to_string).collect();
    let certificate =
        UploadedCertificate { names, not_before: NOW, expires: NOW + 365 * DAY, ..Default::default() };
    let upload = store.draft("shop", Some((certificate, Secret("key".to_owned()))), NOW * 1_000)?;
    store.insert(upload);
    Ok(())
}

/// Returns whether a key was sent.
fn copy(from: &UploadStore, to: &mut UploadStore) -> bool {
    let mut has_sent_key = false;
    for bucket in 0..BUCKETS {
        let fetch = Fetch { bucket, known: to.known(from.region(), bucket), after: String::new() };
        for upload in from.page(to.region(), &fetch).records {
            has_sent_key |= upload.key.is_some();
            to.merge(from.region(), upload, NOW);
        }
    }
    has_sent_key
}

fn has_key(store: &UploadStore) -> bool {
    store.stored("shop").is_some_and(|upload| upload.key.is_some())
}

#[test]
fn key_travels_only_if_the_documents_of_both_ends_permit_both_regions() {
    for ([from, from_rules], [to, to_rules], is_sent, is_kept) in [
        (["de", EU], ["fr", EU], true, true),
        (["de", EU], ["us", ANY], false, false),
        (["de", ANY], ["us", EU], true, false),
        (["us", ANY], ["de", EU], true, false),
    ] {
        let [mut from, mut to] = [node(from, shop(from_rules)), node(to, shop(to_rules))];
        upload(&mut from, &["shop.example"]).unwrap();
        assert_eq!((copy(&from, &mut to), has_key(&to)), (is_sent, is_kept));
    }
}

#[test]
fn move_carries_the_key_to_its_new_region_and_to_no_other() {
    let (before, after) = (shop(EU), shop(US));
    let tenants = Move::between(&before, &after).map(|found| (found.tenant.to_string(), found)).collect();
    let moves = Moves([(3, Arc::new(tenants))].into());
    let [mut old, mut new, mut other] = ["de", "us", "gb"].map(|region| node(region, Arc::clone(&before)));
    upload(&mut old, &["shop.example"]).unwrap();
    assert!(!copy(&old, &mut new) && !copy(&old, &mut other));

    old.follow_with(&before, &moves, NOW);
    other.follow_with(&before, &moves, NOW);
    new.follow_with(&after, &moves, NOW);
    assert!(!new.get("shop").unwrap().regions.is_empty(), "the key does not count as lost");
    assert!(new.take_moved().is_empty(), "the key may still arrive");
    assert!(copy(&old, &mut new) && !copy(&old, &mut other));

    for store in [&mut old, &mut new, &mut other] {
        store.follow_with(&after, &Moves::default(), NOW);
        assert_eq!(store.get("shop").unwrap().regions, Regions::from(["us".parse().unwrap()]));
    }
    assert_eq!([&old, &new, &other].map(has_key), [false, true, false]);
    assert_eq!(old.take_moved(), [old.get("shop").unwrap().id()].into());
    assert!(old.take_moved().is_empty());
}

#[test]
fn copies_agree_and_a_removal_from_outside_outranks_them() {
    let [mut inside, mut outside] = ["de", "us"].map(|region| node(region, shop(EU)));
    upload(&mut inside, &["shop.example"]).unwrap();
    copy(&inside, &mut outside);
    let [de, us] = [inside.region(), outside.region()];
    assert_eq!(inside.digests(de, us), outside.digests(de, us));
    let removal = outside.draft("shop", None, 0).unwrap();
    outside.insert(removal);
    copy(&inside, &mut outside);
    copy(&outside, &mut inside);
    assert_eq!([&inside, &outside].map(|store| store.get("shop").unwrap().certificate.is_some()), [false; 2]);
    assert!(!has_key(&inside));
}

#[test]
fn upload_is_refused_outside_without_an_own_host_and_with_a_narrower_one() {
    let both = || policy(&[["shop", "shop.example", ANY], ["bank", "bank.example", EU]]);
    assert!(matches!(
        upload(&mut node("us", shop(EU)), &["shop.example"]),
        Err(UploadRefusal::OutsideRegions(_))
    ));
    assert_eq!(upload(&mut node("de", both()), &["other.example"]), Err(UploadRefusal::NoOwnHost));
    for names in [&["shop.example", "bank.example"][..], &["*.example"]] {
        let narrower = UploadRefusal::NarrowerHost("bank.example".to_owned());
        assert_eq!(upload(&mut node("de", both()), names), Err(narrower));
    }
}

#[test]
fn only_the_tenants_own_hosts_are_served() {
    let tenants = [["shop", "*.shop.example", ANY], ["b", "b.shop.example", ANY], ["c", "c.example", ANY]];
    let mut store = node("de", policy(&tenants));
    upload(&mut store, &["*.shop.example", "b.shop.example", "c.example", "nobody.example"]).unwrap();
    assert_eq!(store.hosts(store.get("shop").unwrap()), ["*.shop.example".to_owned()].into());
    assert_eq!(store.foreign_hosts(None, &[("shop.example".to_owned(), "shop")].into()), ["b.shop.example"]);
}

#[test]
fn key_leaves_with_its_regions_its_host_its_life_and_its_tenant() {
    let mut successor = tenant_known_by("shop", "host = 'shop.example'", ANY);
    successor.text.splice(..0, *b"# life: 2\n");
    for (next, is_kept) in [
        (shop(EU), true),
        (policy(&[["shop", "other.example", ANY]]), true),
        (shop(US), false),
        (policy(&[["shop", "other.example", ANY], ["next", "shop.example", ANY]]), false),
        (Arc::new(loaded(&[successor]).policy), false),
        (policy(&[["next", "shop.example", ANY]]), false),
    ] {
        let [mut store, mut behind] = ["de", "fr"].map(|region| node(region, shop(ANY)));
        upload(&mut store, &["shop.example"]).unwrap();
        copy(&store, &mut behind);
        store.take_changed();
        store.follow(&next, NOW);
        assert!(is_kept || store.take_changed().contains("shop"));
        copy(&behind, &mut store);
        assert_eq!(has_key(&store), is_kept);
    }
}

#[test]
fn tenant_whose_file_is_missing_for_a_moment_keeps_its_upload() {
    let mut store = UploadStore::new("de".parse().unwrap(), shop(ANY), 5, Vec::new(), NOW);
    upload(&mut store, &["shop.example"]).unwrap();
    let without = policy(&[["other", "other.example", ANY]]);
    store.follow(&without, NOW);
    assert!(store.get("shop").is_none());
    store.follow(&shop(ANY), NOW + 4);
    assert!(store.get("shop").is_some() && has_key(&store));
    store.follow(&without, NOW + 4);
    store.follow(&without, NOW + 9);
    assert!(!has_key(&store));
}

#[test]
fn orders_begin_a_month_and_the_handover_an_hour_before_the_expiry() {
    let mut store = node("de", shop(ANY));
    upload(&mut store, &["shop.example"]).unwrap();
    assert_eq!(store.get("shop").unwrap().deadlines(), Some([NOW + 335 * DAY, NOW + 365 * DAY - 3_600]));
}
