//! Pools with another host and secret headers.

use super::*;

#[test]
fn function_gets_its_host_and_current_secret_and_no_other_pool_does() {
    run_test(LIMIT, async {
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST])).await;
        let [function, other] = [0, 1].map(|at| fleet.backends[at].address);
        let residency = "residency = { allow = ['country:DE'], fallback = [['country:US']] }";
        let pool =
            format!("backends = ['{function}']\nhost = 'abc.example'\nsecret_headers.x-key = 'orders'");
        write_tenant(
            &fleet,
            "shop",
            1,
            &format!("{residency}\npools.us-east.backends = ['{other}']\n[pools.eu-central]\n{pool}"),
        );
        start(&mut fleet, "[backends]\nsecrets = '../secrets'").await;
        fleet.until_connected().await;
        let checked = run(["check", fleet.nodes[0].configuration().to_str().unwrap()]).await.ended_with(1);
        assert!(format!("{checked:?}").contains("secrets/tenants/shop/orders"), "{checked:?}");
        assert_eq!(get(&fleet.nodes[0]).await.region(), Some("us-east"));

        let directory = fleet.scratch("secrets/tenants/shop");
        fs::create_dir_all(&directory).unwrap();
        let request = TestRequest::get("shop.example", "/").header("x-key", "own").header("x_key", "own");
        for (node, secret) in fleet.nodes.iter().zip(["sesame-1", "sesame-2"]) {
            fs::write(directory.join("orders"), format!("{secret}\n")).unwrap();
            let headers = eventually("the secret is sent", SOON, async || {
                ask(node.http, &request).await;
                let last = fleet.backends[0].received().pop();
                last.filter(|last| last.headers["x-key"] == secret).ok_or("not yet")
            })
            .await
            .headers;
            assert_eq!([&headers["host"], &headers["x-forwarded-host"]], ["abc.example", "shop.example"]);
            assert!(!headers.values().any(|value| value == "own"), "{headers:?}");
        }
        let trace =
            ask(fleet.nodes[0].http, &TestRequest::with(Method::TRACE, "shop.example", "/", "")).await;
        assert_ne!(trace.region(), Some("eu-central"));

        fleet.backends[0].stop();
        assert_eq!(get(&fleet.nodes[0]).await.region(), Some("us-east"));
        assert!(fleet.backends[1].received().iter().all(|request| request.headers["host"] == "shop.example"));
        assert!(!format!("{:?}{}", fleet.backends[1].received(), fleet.nodes[0].log()).contains("sesame"));
    });
}
