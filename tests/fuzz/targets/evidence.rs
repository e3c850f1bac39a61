//! No report or checkpoint crashes the verifier, and a report that is consistent has the counts that nodes have signed.
//!
//! The seeds are from two real nodes, one of which has served three requests. `evidence.pem` is their CA.
#![cfg_attr(not(test), no_main)]

use graticule_node_evidence_core::{Audit, Authorities, Checkpoint, Demand, Report, Verdict, verify};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The input is a report, or a checkpoint for the genuine report.
pub(crate) fn fuzz(input: &[u8]) {
    let Some(audit) = audit(input) else { return };
    assert!(audit.to_string().contains(audit.verdict.into_str()) && audit.html().ends_with("</html>\n"));
    if audit.verdict == Verdict::Consistent {
        let served = audit.regions.iter().map(|region| (region.region.as_str(), region.counts.get("served")));
        assert_eq!(served.collect::<Vec<_>>(), [("eu-central", Some(&3)), ("us-east", None)]);
    }
}

pub(crate) fn audit(input: &[u8]) -> Option<Audit> {
    let genuine = Report::parse(include_bytes!("../seeds/evidence/report.json")).expect("a report");
    let authorities = Authorities::from_pem(include_bytes!("evidence.pem")).expect("a CA");
    let demand = Demand { tenant: Some("acme".to_owned()), life: None, period: Some(genuine.period) };
    Some(match Checkpoint::parse(input) {
        Ok(checkpoint) => verify(&genuine, &authorities, &[checkpoint], &demand),
        Err(_) => verify(&Report::parse(input).ok()?, &authorities, &[], &demand),
    })
}
