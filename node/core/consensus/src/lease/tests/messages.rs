//! Damaged and hostile messages.

use graticule_node_policy::document::testing::policy_with_budgets;
use proptest::prelude::*;

use super::cluster::{A, B, Cluster, STRICT};
use crate::CodecError;
use crate::lease::messages::{AskOutcome, Grant, Leases, Unspent};
use crate::lease::portion::{Demand, Portion};
use crate::lease::{Answer, Ask};

fn cluster() -> Cluster {
    let mut cluster = Cluster::manual(policy_with_budgets(STRICT));
    cluster.exchange(&[A, B, A], 0);
    cluster
}

#[test]
fn largest_ask_fits_its_limit_and_a_larger_one_is_refused() {
    let mut ask = cluster().ask(B);
    ask.budgets[0].key = "k".repeat(127).parse().unwrap();
    ask.budgets[0].held = Portion { share: u32::MAX, burst: u32::MAX };
    ask.budgets[0].unspent = Some(Unspent { tokens: u32::MAX, decided_at: u64::MAX });
    ask.budgets.resize(Ask::BUDGETS_MAX, ask.budgets[0].clone());
    assert!(ask.encode().len() <= Ask::BYTES_MAX);
    assert_eq!(Ask::decode(&ask.encode()).as_ref(), Ok(&ask));
    ask.budgets.push(ask.budgets[0].clone());
    assert_eq!(Ask::decode(&ask.encode()), Err(CodecError::TooMany("budgets")));
}

#[test]
fn node_spends_no_more_than_the_whole_budget_whatever_it_is_granted() {
    let mut cluster = cluster();
    let grant = Grant {
        portion: Portion { share: u32::MAX, burst: u32::MAX },
        is_partial: false,
        tokens: Some(u32::MAX),
    };
    let leases =
        Leases { grants: vec![grant; 3], outdated: vec!["unknown".parse().unwrap()], clock: u64::MAX };
    let answer = cluster.ask(A).answer(AskOutcome::Leases(leases));
    cluster.accept(A, Some(answer));
    assert!(cluster.run(2_000) >= 198 && cluster.is_within_bound());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_ask_gets_what_another_node_holds(numbers: [u32; 4], damage: (prop::sample::Index, u8)) {
        let mut cluster = cluster();
        let mut ask = cluster.ask(B);
        let listing = &mut ask.budgets[0];
        let [share, burst, whole_burst, demand] = numbers;
        let demand = Demand { current: demand, average: share };
        listing.held = Portion { share, burst };
        listing.burst = whole_burst;
        listing.demand = Some(demand);
        let mut bytes = ask.encode();
        *damage.0.get_mut(&mut bytes) = damage.1;
        let damaged = Ask::decode(&bytes).ok().filter(|damaged| damaged.budgets.iter().all(|it| it.key == ask.budgets[0].key));
        let answer = cluster.deliver(B, damaged.unwrap_or(ask), 0);
        cluster.accept(B, answer.or(Answer::decode(&bytes).ok()));
        cluster.run(1_000);
        prop_assert!(cluster.is_within_bound());
    }
}
