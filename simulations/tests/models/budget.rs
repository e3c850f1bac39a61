//! Three regions ask for ten times a token budget, and the provider counts what they get.

use std::cell::Cell;
use std::rc::Rc;

use graticule_node_runtime::task;
use graticule_sim::fleet::{Fleet, Provider, Reaction};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep;

use super::fleet::{NODES, SECOND, chat, seeds, simulate, tenant};

#[test]
fn equal_demand_spends_the_token_budget() {
    assert_budget_is_spent(&[0, 1, 2]);
}

#[test]
fn unequal_demand_spends_the_token_budget() {
    assert_budget_is_spent(&[0, 1, 1, 1, 1, 1, 1, 1, 2, 2]);
}

/// Each request goes to a random one of `edges`.
#[expect(clippy::print_stdout, reason = "`--nocapture` shows the figures")]
fn assert_budget_is_spent(edges: &'static [usize]) {
    for seed in seeds(1) {
        let [first, rest] = simulate(seed, 1, async move |fleet| spend(&fleet, edges, seed).await);
        let percent = 100.0 * rest as f64 / (MINUTES * PER_MINUTE) as f64;
        println!(
            "edges {edges:?}, seed {seed}: {first} tokens in the first minute, then {percent:.1} % of the budget"
        );
        // The burst, the rate, and one reservation for each node.
        assert!(first <= 2 * PER_MINUTE + 3 * (INPUT_TOKENS_MAX as u64 + 1024));
        assert!((95.0..=105.0).contains(&percent));
    }
}

/// Returns the tokens of the first minute, which has the burst, and those of the following ones.
async fn spend(fleet: &Rc<Fleet>, edges: &[usize], seed: u64) -> [u64; 2] {
    let spent = Rc::new(Cell::new(0));
    let counter = Rc::clone(&spent);
    let provider =
        Provider::start(fleet.simulation(), 1, fleet.plan().regions[1].coordinates, move |prompt| {
            counter.set(counter.get() + prompt.tokens.total());
            Reaction::AnswerAfter(SECOND * (1 + prompt.tokens.input as u32 % 5))
        })
        .unwrap();
    let table = format!("[providers.one]\napi = 'openai'\nurl = '{}'\ncountries = ['any']", provider.url);
    fleet.edit_document(NODES[0], "fleet.toml", |text| format!("{text}\n{table}"), true).await.unwrap();
    sleep(2 * SECOND).await;
    let keys = format!(
        "route = [{{ path_prefix = '/v1', model_api = true, access = 'anyone' }}]
        models.chat.targets = ['one/large']
        budgets.tokens = {{ unit = 'tokens', rate = '{PER_MINUTE}/m' }}"
    );
    let document = fleet.plan().tenant_document(&tenant("allow = ['any']", &keys), 1);
    fleet.edit(NODES[0], "shop", |_| document, false).await.unwrap();
    while fleet.machines().any(|machine| machine.snapshot().unwrap().policy.tenants[0].models.is_none()) {
        assert!(fleet.simulation().elapsed() < 300 * SECOND, "the rollout has not ended");
        sleep(SECOND).await;
    }
    sleep(5 * SECOND).await;

    let mut random = SmallRng::seed_from_u64(seed);
    let unexpected = Rc::new(Cell::new(None));
    let mut load = async |minutes| {
        for _ in 0..minutes * 60 * u64::from(PER_SECOND) {
            let edge = NODES[edges[random.random_range(0..edges.len())]];
            let message = json!({ "role": "user", "content": "abc ".repeat(random.random_range(1..=INPUT_TOKENS_MAX)) });
            let request = chat(
                "/v1",
                &json!({ "model": "chat", "stream": random.random::<bool>(), "messages": [message] }),
            );
            let fleet = Rc::clone(fleet);
            let unexpected = Rc::clone(&unexpected);
            task::spawn_detached("client", async move {
                let status = fleet.send(edge, request).await.map(|answer| answer.status.as_u16());
                if !matches!(status, Ok(200 | 429)) {
                    unexpected.set(Some(format!("{status:?} at {edge}")));
                }
            });
            sleep(SECOND / PER_SECOND).await;
        }
        spent.take()
    };
    let spent = [load(1).await, load(MINUTES).await];
    assert_eq!(unexpected.take(), None);
    spent
}

const PER_MINUTE: u64 = 30_000;
/// With 1,000 tokens on average, this is ten times the budget.
const PER_SECOND: u32 = 5;
const INPUT_TOKENS_MAX: usize = 2_000;
const MINUTES: u64 = 10;
