//! What signers and plans forbid in new documents, and the warnings about residency.

use graticule_tests::self_signed;

use super::*;

/// Starts a fleet whose documents have a plan `eu` with binding residency, and a plan `loose` that does not bind.
async fn start(plan: Plan, prepare: impl AsyncFnOnce(&Fleet)) -> Saas {
    Saas::start_with(plan, async |fleet| {
        let documents = fleet.documents();
        for (plan, binding) in [("eu", ""), ("loose", ", binding = false")] {
            let text = format!(
                "pools = 'app'\naccess = 'anyone'\nmatch = [{{ host = '{{id}}.app.test' }}]\nresidency = {{ allow = ['country:DE']{binding} }}"
            );
            fs::write(documents.join(format!("plans/{plan}.toml")), text).unwrap();
        }
        let text = fs::read_to_string(documents.join("fleet.toml")).unwrap();
        fs::write(documents.join("fleet.toml"), text.replace("plans = [", "plans = ['eu', 'loose', ")).unwrap();
        prepare(fleet).await;
    })
    .await
}

fn two_regions() -> Plan {
    Plan::new([EU_CENTRAL, US_EAST])
}

#[test]
fn sign_up_cannot_block_others_or_leave_its_plan_but_keeps_what_is_in_force() {
    run_test(LIMIT, async {
        let mut saas = start(two_regions(), async |fleet| {
            let text = "version = 1\nid = 'old'\nplan = 'eu'\nmatch = [{ host = '*.example' }]";
            fs::write(fleet.documents().join("tenants/old.toml"), text).unwrap();
        })
        .await;
        for (keys, pointer, help) in [
            (json!({ "match": [{ "host": "*.app.test" }] }), "/match/0/host", "other-ids"),
            (json!({ "match": [{ "hosts": ["a.test", "next.app.test"] }] }), "/match/0/hosts/1", "other-ids"),
            (json!({ "match": [{ "host": "*.co.uk" }] }), "/match/0/host", "public-suffixes"),
            (json!({ "match": [{ "path_prefix": "/" }] }), "/match/0", "any-host"),
            (json!({ "residency": { "allow": ["any"] } }), "/residency", "another plan"),
        ] {
            let mut body = keys;
            body["plan"] = "eu".into();
            for line in ["PUT tenants/greedy?dry_run", "PUT tenants/greedy"] {
                let problem = saas.call(line, body.clone()).await.has(422);
                assert_eq!(problem["pointer"], pointer, "{problem}");
                assert!(problem["help"].as_str().unwrap().contains(help), "{problem}");
            }
        }
        saas.call("PUT tenants/next", json!({ "plan": "eu" })).await.has(201);
        let weakened = saas.call("PUT tenants/wide", on("loose")).await.has(201);
        assert_eq!(weakened["rollout"]["warnings"][0]["pointer"], "/residency");

        saas.call("PATCH tenants/old?adopt", json!({ "suspended": true })).await.has(200);
        saas.call("POST tenants/old/consumers/app/keys", json!({ "name": "ci" })).await.has(201);
        saas.published.fleet.node_mut(OTHER).restart().await;
        saas.published.fleet.until_connected().await;
        saas.assert_everywhere("old", None, 403).await;
        let document = saas.call("GET tenants/old", NONE).await.has(200)["document"].clone();
        saas.call("DELETE tenants/old", NONE).await.has(200);
        assert_eq!(saas.call("PUT tenants/old", document).await.has(422)["pointer"], "/match/0/host");
    });
}

#[test]
fn leader_refuses_the_file_of_another_tenant_and_apply_warns_about_weaker_residency() {
    run_test(LIMIT, async {
        let saas = start(two_regions(), async |fleet| {
            let created =
                run(["signer", "new", fleet.scratch("alice.key").to_str().unwrap()]).await.succeeded();
            let documents = fleet.documents();
            let mut text = fs::read_to_string(documents.join("fleet.toml")).unwrap();
            writeln!(text, "[signers.alice]\nkey = '{}'\ntenants = ['acme']", created.stdout.trim()).unwrap();
            text.push_str("backend_networks = ['127.0.0.0/8']\n");
            fs::write(documents.join("fleet.toml"), text).unwrap();
            fs::create_dir(documents.join("beta")).unwrap();
            fs::write(documents.join("beta/page.html"), "for beta only").unwrap();
            let text = "version = 1\nid = 'beta'\nplan = 'eu'\nerror_pages.404 = 'beta/page.html'";
            fs::write(documents.join("tenants/beta.toml"), text).unwrap();
        })
        .await;
        let fleet = &saas.published.fleet;
        let file = fleet.scratch("acme.toml");
        let key = fleet.scratch("alice.key");
        let apply = async |keys: &str| {
            fs::write(&file, format!("version = 1\nid = 'acme'\n{keys}")).unwrap();
            saas.published
                .run(OTHER, &["apply", file.to_str().unwrap(), "--key", key.to_str().unwrap()])
                .await
        };
        let refused = apply("plan = 'eu'\nerror_pages.404 = 'beta/page.html'").await.ended_with(2);
        assert!(refused.stderr.contains("cannot name `beta/page.html`"), "{refused:?}");
        let refused = apply("plan = 'eu'\nresidency.allow = ['any']").await.ended_with(1);
        assert!(refused.stderr.contains("error: these rules weaken the binding residency"), "{refused:?}");

        apply("plan = 'eu'").await.succeeded();
        let stale = saas.published.apply(OTHER, &fleet.documents(), &[]).await.ended_with(2);
        assert!(stale.stderr.contains("tenant acme, which the signer `alice` has published"), "{stale:?}");

        fs::write(&file, "version = 1\nid = 'acme'\nplan = 'loose'\nresidency.allow = ['any']").unwrap();
        let planned = saas.published.run(OTHER, &["plan", file.to_str().unwrap()]).await.succeeded();
        assert!(planned.stderr.contains("warning: these rules weaken the residency"), "{planned:?}");
    });
}

#[test]
fn lost_protection_is_refused_by_the_api_and_by_commands() {
    run_test(LIMIT, async {
        let saas = start(two_regions(), async |fleet| {
            let path = fleet.documents().join("plans/eu.toml");
            let route = "\nroute = [{ path_prefix = '/admin', limits.body_bytes_max = 1 }]";
            fs::write(&path, fs::read_to_string(&path).unwrap() + route).unwrap();
            let path = fleet.documents().join("fleet.toml");
            let text = fs::read_to_string(&path).unwrap();
            fs::write(
                path,
                text.replace("plans = [", "may_route = true\nbackends = ['kubernetes:*']\nplans = ["),
            )
            .unwrap();
        })
        .await;
        let route = json!({ "path_prefix": "/v2", "rewrite": "/", "networks": { "deny": ["192.0.2.1"] } });
        let body = json!({ "plan": "loose", "within_plan": true, "route": [route] });
        let refused = saas.call("PUT tenants/open", body).await.has(422);
        assert!(refused["errors"].to_string().contains("but without `networks`"), "{refused}");

        // The file has this hazard only together with its plan.
        let file = saas.published.fleet.scratch("acme.toml");
        let text = "version = 1\nid = 'acme'\nplan = 'eu'\n[[route]]\npath_prefix = '/a'\nrewrite = '/'\n";
        fs::write(&file, text).unwrap();
        let path = file.to_str().unwrap();
        let planned = saas.published.run(OTHER, &["plan", path]).await;
        let applied = saas.published.apply(OTHER, &file, &[]).await;
        for failed in [planned.ended_with(1), applied.ended_with(1)] {
            assert!(failed.stderr.contains("error: `/a/admin` reaches the same backend path"), "{failed:?}");
        }
        saas.call("GET tenants/acme", NONE).await.has(404);
        fs::write(&file, format!("{text}lifts = ['limits']")).unwrap();
        saas.published.run(OTHER, &["plan", path, "--fail-on-warnings"]).await.succeeded();

        let body = json!({ "plan": "loose", "within_plan": true, "networks": { "deny": ["192.0.2.1/24"] } });
        let created = saas.call("PUT tenants/open", body).await.has(201);
        assert!(created["rollout"]["warnings"].to_string().contains("stands for all of"), "{created}");
        fs::write(&file, "plan = 'loose'\nwithin_plan = true\nnetworks.deny = ['192.0.2.1/24']").unwrap();
        for line in [&format!("add acme --file {path}"), "set open metadata.team=a"] {
            let failed = saas.command(&format!("tenant {line} --fail-on-warnings")).await.ended_with(1);
            assert!(failed.stderr.contains("stands for all of"), "{failed:?}");
        }
        saas.call("GET tenants/acme", NONE).await.has(404);
        assert_eq!(saas.call("GET tenants/open", NONE).await.has(200)["version"], created["version"]);
        saas.command("tenant set open --unset networks --fail-on-warnings").await.succeeded();
        assert_ne!(saas.call("GET tenants/open", NONE).await.has(200)["version"], created["version"]);
    });
}

#[test]
fn key_outside_the_receiving_regions_is_reported_until_it_is_removed() {
    run_test(LIMIT, async {
        let saas = start(two_regions().certificate(&["filed.test"]), async |fleet| {
            self_signed(&fleet.certificates(), "wildcard", &["*.app.test"]);
        })
        .await;
        let fleet = &saas.published.fleet;
        let [inside, outside] = [LEADER, OTHER].map(|name| fleet.node(name));
        let sealed = json!({ "plan": "eu", "residency": { "allow": ["country:DE"], "receive": "allowed" } });
        for (id, node) in [("acme", inside), ("beta", outside)] {
            let created = call(node, &[], &format!("PUT tenants/{id}"), sealed.clone()).await.has(201);
            let warning = created["rollout"]["warnings"][0]["detail"].as_str().unwrap_or_default();
            assert!(warning.contains(&format!("`{OTHER}` has a key for `{id}.app.test`")), "{created}");
        }
        let open = saas.call("PUT tenants/open", json!({ "plan": "eu" })).await.has(201);
        assert_eq!(open["rollout"]["warnings"], json!([]));

        let until_reported = async |expected: Value| {
            eventually("the problem follows the files", Duration::from_secs(30), async || {
                let problems = call(inside, &[], "GET problems", NONE).await.has(200);
                let found =
                    problems.as_array().unwrap().iter().find(|found| found["kind"] == "key-outside-regions");
                let found = found.map_or(NONE, |found| json!([found["tenants"], found["nodes"]]));
                if found == expected { Ok(()) } else { Err(found) }
            })
            .await;
        };
        until_reported(json!([["acme", "beta"], [OTHER]])).await;
        let logged = "the key of a host that its region may not receive";
        eventually("the node logs it", Duration::from_secs(30), async || {
            if outside.log().contains(logged) { Ok(()) } else { Err(outside.log_end()) }
        })
        .await;
        assert!(!inside.log().contains(logged));
        for (node, warns) in [(inside, false), (outside, true)] {
            let checked = run(["check", node.configuration().to_str().unwrap()]).await.succeeded();
            assert_eq!(checked.stderr.contains("may not receive tenant `acme`"), warns, "{checked:?}");
        }

        for ending in ["pem", "key"] {
            fs::remove_file(fleet.certificates().join(format!("wildcard.{ending}"))).unwrap();
        }
        until_reported(NONE).await;
    });
}
