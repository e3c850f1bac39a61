//! Tests when geo databases are reloaded, and which locator is published.

use std::collections::BTreeMap;
use std::net::IpAddr;

use graticule_node_tls::identity::testing::Machine;
use mmdb_writer::{Value, Writer};

use super::*;

/// Returns a machine with a geo database for the country `DE`, which has been loaded, and its reloader.
fn loaded() -> (Machine, DatabaseFiles) {
    let machine = Machine::new();
    machine.disk.put("city.mmdb", database("DE"));
    let config =
        GeoConfig { databases: vec!["city.mmdb".into()], embedded: false, overrides: BTreeMap::new() };
    let watcher = DatabaseFiles::watcher(&config, &machine.world);
    let locator = load(&machine.world, &config).unwrap();
    let mut files = DatabaseFiles::new(&machine.world, config, watcher, Arc::new(locator));
    assert_eq!(poll(&mut files, false), "", "unchanged databases are not loaded again");
    (machine, files)
}

fn database(country: &str) -> Vec<u8> {
    let mut writer = Writer::builder("Test-Country").build();
    let record = Value::map([("country_code", Value::from(country))]);
    writer.insert_value("20.0.0.0/16".parse::<ipnet::Ipv4Net>().unwrap(), record).unwrap();
    writer.to_bytes().unwrap()
}

/// Polls once. Returns the country of the new locator or the error, or an empty string if nothing was
/// loaded.
fn poll(files: &mut DatabaseFiles, is_requested: bool) -> String {
    let mut updates = Updates::default();
    files.poll(is_requested, &mut updates);
    let country =
        |locator: Arc<Locator>| locator.locate(IpAddr::from([20, 0, 0, 1])).country().unwrap().to_string();
    let refusal = updates.results.pop().and_then(|(_, refusal)| refusal);
    updates.locator.map(country).or(refusal.map(|refusal| refusal.errors.concat())).unwrap_or_default()
}

#[test]
fn changed_database_is_loaded_once_stable_or_on_request() {
    let (machine, mut files) = loaded();
    machine.disk.put("city.mmdb", database("FR"));
    assert_eq!([(); 3].map(|()| poll(&mut files, false)), ["", "FR", ""]);
    machine.disk.put("city.mmdb", database("US"));
    assert_eq!([(); 2].map(|()| poll(&mut files, true)), ["US", ""]);
}

#[test]
fn rewritten_database_with_same_contents_is_not_loaded_again() {
    let (machine, mut files) = loaded();
    machine.disk.put("city.mmdb", database("DE"));
    assert_eq!([(); 3].map(|()| poll(&mut files, false)), ["", "", ""]);
}

#[test]
fn invalid_or_missing_database_is_reported_until_restored() {
    let (machine, mut files) = loaded();
    machine.disk.put("city.mmdb", "no database");
    assert!(poll(&mut files, true).contains("city.mmdb"));
    machine.disk.remove("city.mmdb");
    assert!(poll(&mut files, true).contains("cannot read this geo database"));
    machine.disk.put("city.mmdb", database("DE"));
    assert_eq!([(); 2].map(|()| poll(&mut files, false)), ["", "DE"]);
}
