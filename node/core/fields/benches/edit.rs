//! Measures five rules on lists of orders, from 4 KB to the default limit of bodies.

use divan::Bencher;
use divan::counter::BytesCount;
use graticule_node_fields::{Action, Options, Rule, edit};

fn main() {
    divan::main();
}

#[divan::bench(args = [4_000, 64_000, 1_000_000])]
fn five_rules(bencher: Bencher<'_, '_>, bytes: usize) {
    let order = r#"{"id":9007199254740993,"name":"Erika Mustermann","email":"erika@example.org","card":"4111111111111111","total":129.95,"paid":true,"address":{"street":"Heidestrasse 17","city":"Köln","country":"DE"},"tags":["new","gift"]}"#;
    let text = format!(r#"{{"cust_no":4711,"items":[{}]}}"#, vec![order; bytes / order.len()].join(","));
    let rules = [
        ("/items/*/card", Action::Mask { keep_last: 4 }),
        ("/items/*/email", Action::Remove),
        ("/cust_no", Action::Rename("customer".into())),
        ("/tenant", Action::Set(r#""{id}""#.into())),
        ("/items/*/address", Action::Keep(["city".into(), "country".into()].into())),
    ]
    .map(|(at, action)| Rule::new(at.parse().expect("a pointer"), action).expect("a rule"));
    let options = Options { skipped: 0, id: "shop", output_bytes_max: 2 << 20, refuses_similar_names: false };
    bencher
        .counter(BytesCount::of_str(&text))
        .bench(|| edit(divan::black_box(text.as_bytes()), &rules, options).expect("valid JSON"));
}
