//! Detours around a link that does not work. `tests/suites/network` cuts links in network namespaces.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use graticule_tests::{EU_CENTRAL, Fleet, Plan, TestRequest, UK, US_EAST, ask, eventually, run_test};
use http::Method;

#[test]
fn requests_pass_through_a_forbidden_region_until_it_may_no_longer_forward() {
    run_test(Duration::from_mins(2), async {
        let rules = "[[match]]\nhost = \"eu-only.example\"\n[residency]\nallow = [\"set:EU\"]";
        let mut fleet = Fleet::prepare(Plan::new([EU_CENTRAL, UK, US_EAST]).tenant("eu-only", rules)).await;
        let black_hole = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 2), 0)).unwrap();
        fleet.node("us-east-1").redirect("eu-central-1", black_hole.local_addr().unwrap());
        fleet.node("eu-central-1").redirect("us-east-1", black_hole.local_addr().unwrap());
        fleet.nodes.iter_mut().for_each(graticule_tests::Node::start);
        fleet.until_connected().await;

        let upload =
            TestRequest::with(Method::POST, "eu-only.example", "/", vec![b'x'; 500_000]).named("upload");
        until_served_in(&fleet, &upload, Some("eu-central")).await;
        let regions: Vec<_> = fleet.seen("upload").into_iter().map(|(region, _)| region).collect();
        assert_eq!(regions, ["eu-central"]);

        let path = fleet.documents().join("fleet.toml");
        let text = fs::read_to_string(&path).unwrap().replacen("version = 1", "version = 2", 1);
        fs::write(path, format!("{text}\n[detours]\nexclude_regions = [\"uk\"]\n")).unwrap();
        fleet.nodes.iter().for_each(|node| node.signal("HUP"));
        until_served_in(&fleet, &TestRequest::get("eu-only.example", "/"), None).await;
    });
}

async fn until_served_in(fleet: &Fleet, request: &TestRequest, region: Option<&str>) {
    eventually(&format!("the request is served in {region:?}"), Duration::from_secs(20), async || {
        let answer = ask(fleet.edge("us-east"), request).await;
        if answer.region() == region { Ok(()) } else { Err(answer.status) }
    })
    .await;
}
