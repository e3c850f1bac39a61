//! Nodes that cannot know of a change: commands and calls name them, and tenants limit how long they serve.

use graticule_node_api::client;

use super::*;

const ABSENT: &str = "ap-southeast-1";
const SOON: Duration = Duration::from_secs(30);

fn names(nodes: &Value) -> Vec<&str> {
    nodes.as_array().unwrap().iter().map(|node| node["node"].as_str().unwrap()).collect()
}

#[test]
fn every_change_names_a_stalled_node_and_fails_if_it_permits_less_or_all_are_required() {
    run_test(LIMIT, async {
        let saas = Saas::start_with(Plan::new([EU_CENTRAL, US_EAST, AP_SOUTHEAST]), async |fleet| {
            let path = fleet.documents().join("plans/trial.toml");
            let plan = fs::read_to_string(&path).unwrap();
            fs::write(path, format!("access = 'consumers'\n{plan}")).unwrap();
        })
        .await;
        let published = &saas.published;
        let signed_up = saas.call("PUT tenants/acme?require_all", on("trial")).await.has(201);
        assert_eq!(signed_up["rollout"]["unconfirmed_nodes"], json!([]));
        saas.call("POST tenants/acme/quotas/monthly/reset?require_all", NONE).await.has(200);
        let exported = published.export(OTHER, "exported").await;
        let filed = exported.join("tenants/filed.toml");
        fs::write(&filed, format!("suspended = true\n{}", fs::read_to_string(&filed).unwrap())).unwrap();
        let applied = published.apply(OTHER, &exported, &["--now", "--require-all"]).await.succeeded();
        assert!(applied.stderr.contains("is in force on all nodes"), "{}", applied.stderr);

        // The first call finds a node that gossip still considers alive.
        published.fleet.node(ABSENT).signal("STOP");
        let issued = saas.call("POST tenants/acme/consumers/app/keys", json!({ "name": "first" })).await;
        assert_eq!(names(&issued.has(201)["rollout"]["unconfirmed_nodes"]), [ABSENT]);
        let failure = saas.call("POST tenants/acme/consumers/app/keys?require_all", NONE).await.has(504);
        assert_eq!(names(&failure["unconfirmed_nodes"]), [ABSENT]);
        assert!(failure["detail"].as_str().unwrap().contains("published nevertheless"), "{failure}");
        assert!(failure["result"]["key"].is_string(), "{failure}");
        saas.call("POST tenants/acme/consumers/app/keys", json!({ "name": "leaked" })).await.has(201);
        for _ in 0..2 {
            let revoked = saas.call("DELETE tenants/acme/consumers/app/keys/leaked", NONE).await.has(202);
            assert_eq!(revoked["rollout"]["unenforced"], true);
            assert_eq!(names(&revoked["rollout"]["unconfirmed_nodes"]), [ABSENT]);
        }
        let reset = saas.call("POST tenants/acme/quotas/monthly/reset", NONE).await.has(200);
        assert_eq!(names(&reset[0]["unconfirmed_nodes"]), [ABSENT]);
        let removed = saas.call(&format!("POST history/voters?remove={ABSENT}&require_all"), NONE).await;
        assert_eq!(names(&removed.has(504)["result"]["unconfirmed_nodes"]), [ABSENT]);

        fs::remove_file(filed).unwrap();
        let apply = format!("apply {} --key {} --now --prune", exported.display(), published.key);
        for (command, status) in [
            ("tenant suspend acme", 3),
            ("tenant key revoke acme app first --require-all", 1),
            ("budget acme --reset monthly --require-all", 1),
            ("uncordon", 0),
            ("uncordon --require-all", 1),
            (&apply, 3),
            (&format!("{apply} --require-all"), 1),
            (&format!("history erase filed --key {} --require-all", published.key), 1),
            (&format!("voter remove {OTHER}"), 0),
            (&format!("voter add {OTHER} --require-all"), 1),
            ("tenant remove acme --erase --require-all", 1),
        ] {
            let said = saas.command(command).await.ended_with(status).stderr;
            assert!(said.contains(ABSENT) && !said.contains("on all nodes"), "{command}: {said}");
            assert_eq!(said.contains("published nevertheless"), status == 1, "{command}: {said}");
        }
        saas.call("GET tenants/acme/texts", NONE).await.has(404);

        saas.call("PUT tenants/beta", on("free")).await.has(201);
        let staged = saas.call("PATCH tenants/beta", json!({ "plan": "pro" })).await.has(202);
        assert_eq!(names(&staged["rollout"]["unconfirmed_nodes"]), [ABSENT, LEADER, OTHER]);
        let halted: Value = saas.command("history halt --json").await.succeeded().json();
        assert_eq!(names(&halted["unconfirmed_nodes"]), [ABSENT]);

        published.fleet.node(ABSENT).signal("CONT");
        eventually("the node confirms what it has missed", SOON, async || {
            let asked = saas.call("GET history/unconfirmed", NONE).await.has(200);
            if asked["unconfirmed_nodes"] == json!([]) { Ok(()) } else { Err(asked) }
        })
        .await;
    });
}

#[test]
#[ignore = "takes more than 20 s; run .ci/suite timing"]
fn node_that_has_missed_a_removal_does_not_refuse_the_successor_as_invalid() {
    run_test(LIMIT, async {
        let mut saas = Saas::start([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).await;
        saas.call("PUT tenants/acme", on("pro")).await.has(201);
        saas.call("POST tenants/acme/consumers/app/keys", NONE).await.has(201);
        // This plan permits no consumers, and the call keeps them.
        saas.call("PUT tenants/acme", on("free")).await.has(422);

        let fleet = &mut saas.published.fleet;
        fleet.node(OTHER).kill();
        call(fleet.node(LEADER), &[], "DELETE tenants/acme", NONE).await.has(202);
        for name in [LEADER, ABSENT] {
            fleet.node(name).kill();
        }
        fleet.node_mut(OTHER).start();
        fleet.node(OTHER).until_ready().await;
        saas.call("PUT tenants/acme", on("free")).await.has(503);

        saas.published.fleet.node_mut(LEADER).start();
        eventually("the successor is signed up", LIMIT, async || {
            let reply = saas.call("PUT tenants/acme", on("free")).await;
            assert!(matches!(reply.status, 200 | 201 | 503), "{reply:?}");
            if reply.status == 503 { Err(reply) } else { Ok(()) }
        })
        .await;
    });
}

#[test]
#[ignore = "takes more than 20 s; run .ci/suite timing"]
fn node_without_a_majority_stops_serving_only_tenants_with_a_limit() {
    run_test(LIMIT, async {
        let mut saas = Saas::start_with(Plan::new([EU_CENTRAL, US_EAST]), async |fleet| {
            let plan = "pools = 'app'\nunconfirmed_max = '1h'\nmatch = [{ host = '{id}.app.test' }]\n\
                route = [{ path_prefix = '/cached', cache = { default_ttl = '1h' } }]";
            fs::write(fleet.documents().join("plans/trial.toml"), plan).unwrap();
        })
        .await;
        let mut bank = on("trial");
        bank["unconfirmed_max"] = json!("8s");
        saas.call("PUT tenants/bank", bank).await.has(201);
        saas.assert_everywhere("bank", None, 200).await;
        saas.call("PUT tenants/shop", on("free")).await.has(201);
        let edge = saas.published.fleet.node(OTHER).http;
        let refusal = async |path: &str| ask(edge, &TestRequest::get("bank.app.test", path)).await.refusal();
        assert_eq!(refusal("/cached").await, None);
        assert_eq!(refusal("/?wait_ms=9000").await, None, "confirmations renew the limit of an open request");

        let cut_off = async {
            eventually("the request is open", SOON, async || {
                saas.published.fleet.seen("open").pop().ok_or("no backend has it")
            })
            .await;
            saas.published.fleet.node(LEADER).signal("STOP");
            assert_eq!(refusal("/").await, None, "the limit has not passed");
        };
        let open = TestRequest::get("bank.app.test", "/?wait_ms=60000").named("open");
        let (ended, ()) = tokio::join!(ask(edge, &open), cut_off);
        assert_eq!(ended.refusal().as_deref(), Some("rules-changed"));
        for path in ["/", "/cached"] {
            assert_eq!(refusal(path).await.as_deref(), Some("rules-unconfirmed"), "{path}");
        }
        assert_eq!(ask(edge, &TestRequest::get("shop.app.test", "/")).await.status, 200);
        let why = saas.command("why --tenant bank").await.stdout;
        assert!(why.contains("rules-unconfirmed") && why.contains("the limit is 8 s"), "{why}");
        eventually("the node has a problem", SOON, async || {
            let problems = saas.published.fleet.node(OTHER).call(&client::problems()).await.unwrap();
            let found = problems.iter().any(|one| one.kind == "rules-unconfirmed" && one.tenants == ["bank"]);
            if found { Ok(()) } else { Err(problems) }
        })
        .await;

        let node = saas.published.fleet.node_mut(OTHER);
        node.kill();
        node.start();
        node.until_ready().await;
        assert_eq!(refusal("/").await.as_deref(), Some("rules-unconfirmed"), "a restart confirms nothing");

        saas.published.fleet.node(LEADER).signal("CONT");
        eventually("the tenant is served again", SOON, async || refusal("/").await.map_or(Ok(()), Err)).await;
        saas.published.fleet.node_mut(OTHER).restart().await;
        assert_eq!(refusal("/").await, None, "a node with a majority refuses nothing after its start");
    });
}

#[test]
#[ignore = "takes more than 20 s; run .ci/suite timing"]
fn node_that_has_left_fails_whatever_requires_all_until_it_is_back_or_forgotten() {
    run_test(LIMIT, async {
        let mut saas = Saas::start([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).await;
        saas.call("PUT tenants/acme", on("pro")).await.has(201);
        saas.command("tenant key add acme app --name first").await.succeeded();
        leave(&mut saas).await;

        let revoke = "tenant key revoke acme app first --require-all";
        let said = saas.command(revoke).await.ended_with(1).stderr;
        assert!(said.contains(&format!("run `graticule forget {ABSENT}`")), "{said}");
        let said = saas.command(revoke).await.ended_with(2).stderr;
        assert!(said.contains(ABSENT) && said.contains("nothing was revoked"), "{said}");
        assert!(!said.contains("published"), "{said}");

        let suspended = saas.call("PATCH tenants/acme", json!({ "suspended": true })).await.has(200);
        assert_eq!(suspended["rollout"]["unconfirmed_nodes"], json!([]));
        assert_eq!(suspended["rollout"]["left_nodes"], json!([ABSENT]));
        for call in
            ["DELETE tenants/acme/consumers/app?require_all", "POST disconnect?tenant=acme&require_all"]
        {
            assert_eq!(names(&saas.call(call, NONE).await.has(504)["unconfirmed_nodes"]), [ABSENT], "{call}");
        }
        assert!(saas.command("purge acme --all").await.succeeded().stderr.contains(ABSENT));

        let exported = saas.published.export(OTHER, "exported").await;
        let commands = [
            "purge acme --all".to_owned(),
            "tenant disconnect acme".to_owned(),
            format!("verify {}", exported.display()),
            format!("apply {} --key {}", exported.display(), saas.published.key),
        ];
        for command in &commands {
            saas.command(command).await.succeeded();
            let said = saas.command(&format!("{command} --require-all")).await.ended_with(1).stderr;
            assert!(said.contains(&format!("{ABSENT} has not confirmed: it has left")), "{command}: {said}");
        }

        let node = saas.published.fleet.node_mut(ABSENT);
        node.start();
        node.until_ready().await;
        eventually("the node is back", SOON, async || {
            let asked = saas.call("GET history/unconfirmed", NONE).await.has(200);
            let is_back = asked["unconfirmed_nodes"] == json!([]) && asked["left_nodes"].is_null();
            if is_back { Ok(()) } else { Err(asked) }
        })
        .await;

        leave(&mut saas).await;
        let said = saas.command(&format!("forget {ABSENT} --require-all")).await.succeeded().stderr;
        assert!(said.contains(&format!("`graticule voter remove {ABSENT}`")), "{said}");
        assert!(!said.contains("cut off"), "{said}");
        // A purge still fails, because a region of the tenant now has no node.
        for command in &commands[1..] {
            saas.command(&format!("{command} --require-all")).await.succeeded();
        }
        eventually("the forgotten voter is a problem", SOON, async || {
            let problems = saas.published.fleet.node(OTHER).call(&client::problems()).await.unwrap();
            let found = problems.iter().any(|one| one.kind == "history-impaired" && one.nodes == [ABSENT]);
            if found { Ok(()) } else { Err(problems) }
        })
        .await;
    });
}

/// Ends the node [`ABSENT`] in order, and waits until the others know it.
async fn leave(saas: &mut Saas) {
    let node = saas.published.fleet.node_mut(ABSENT);
    node.signal("TERM");
    node.until_ended(SOON).await;
    for observer in [LEADER, OTHER] {
        eventually("the node has left", SOON, async || {
            let nodes = saas.published.fleet.node(observer).call(&client::nodes()).await.unwrap();
            if nodes.iter().any(|node| node.state == "left") { Ok(()) } else { Err(nodes) }
        })
        .await;
    }
}
