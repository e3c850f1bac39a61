//! Cordons and dials in scenarios, in a fleet with three voters in two regions.

use graticule_sim::generated::parse;
use graticule_sim::run::run;

const STAGE: &str = "
    title = 'Cordons'
    duration = '35s'
    fleet.history.voters = 3
    regions.de = { country = 'DE', latitude = 50.11, longitude = 8.68, nodes = 2 }
    regions.us = { country = 'US', latitude = 39.04, longitude = -77.49 }
    tenants.shop = { pools = ['any'], residency.allow = ['any'] }
    tenants.bank = { pools = ['region:de'], residency.allow = ['country:DE'] }
    load.shop = { tenant = 'shop', edges = ['region:de'], per_second = 10 }
    load.bank = { tenant = 'bank', edges = ['any'], per_second = 10 }
    objective = [
        { kind = 'availability', least = 1 },
        { kind = 'served', tenant = 'shop', by = ['region:us'], least = 1, from = '5s', until = '11s' },
        { kind = 'served', tenant = 'shop', by = ['region:de'], least = 1, from = '15s' },
    ]";

#[test]
fn cordon_and_dial_move_what_may_move_until_they_end() {
    for keys in ["kind = 'cordon', nodes = ['region:de']", "kind = 'dial', region = 'de'"] {
        let text = format!("{STAGE}\nfault = [{{ at = '2s', for = '10s', {keys} }}]");
        let outcome = run(&parse(1, text).unwrap(), 1).unwrap();
        assert_eq!(outcome.findings(), [""; 0], "{keys}");
    }
}
