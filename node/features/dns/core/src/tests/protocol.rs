//! Tests of messages: what is answered, refused, truncated and limited.

use super::*;

#[test]
fn negative_answers_have_the_soa_a_short_ttl_and_no_scope() {
    let server = server();
    for (name, kind, code, ttl) in [
        ("globe", AAAA, NoError, 30),
        ("globe", CAA, NoError, 30),
        ("globe", HTTPS, NoError, 30),
        ("globe", NS, NoError, 30),
        ("edge.test.", A, NoError, 30),
        (CHALLENGE, TXT, NoError, 1),
        (CHALLENGE, A, NoError, 1),
        ("nobody", A, NXDomain, 30),
        ("no_label", A, NXDomain, 30),
        ("inner", A, NXDomain, 30),
        ("www.globe", A, NXDomain, 30),
        ("_acme-challenge.nobody", TXT, NXDomain, 1),
    ] {
        let response = ask(&server, name, kind, GERMANY);
        assert_eq!(
            (response.metadata.response_code, response.answers.len(), scope(&response)),
            (code, 0, 0),
            "{name}"
        );
        let record = &response.authorities[0];
        assert_eq!((record.name.to_ascii().as_str(), record.ttl), ("edge.test.", ttl), "{name}");
        assert!(matches!(&record.data, RData::SOA(soa) if soa.minimum == ttl));
    }
}

#[test]
fn names_match_in_any_case_and_the_question_is_echoed() {
    let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x05gLoBe\x04EDge\x04teST\0\0\x01\0\x01";
    let response = exchange(&server(), query, Transport::Tcp, 0).unwrap();
    assert_eq!((&response[..2], &response[12..query.len()]), (&query[..2], &query[12..]));
    let response = Message::from_vec(&response).unwrap();
    assert_eq!(values(&response), ["1.0.0.49"]);
    assert!(response.edns.is_none() && response.metadata.recursion_desired);
}

#[test]
fn any_gets_one_of_the_record_sets() {
    let server = server_in("de", &[("de", "1.0.0.1 ::1", Healthy)]);
    assert_eq!(values(&ask(&server, "secure", ANY, USA)), ["1.0.0.1"]);
    assert!(values(&ask(&server, "secure", HTTPS, USA))[0].starts_with("1 . alpn=h2"));
    assert_eq!(values(&ask(&server, "edge.test.", NS, USA)), ["ns1.test.", "ns2.test."]);
    let soa = values(&ask(&server, "edge.test.", SOA, USA));
    assert!(soa[0].starts_with("ns1.test. hostmaster.edge.test. 3 "));
    assert_eq!(values(&ask(&server, "edge.test.", ANY, USA)), soa);
}

#[test]
fn other_zones_transfers_updates_and_versions_are_rejected() {
    let server = server();
    let code = |query: &Message| send(&server, query).metadata.response_code;
    for (name, kind) in [(".", NS), ("test.", SOA), ("globe.hedge.test.", A), ("edge.test.", AXFR)] {
        assert_eq!(code(&query(name, kind, USA)), Refused, "{name}");
    }
    let mut transfer = query("edge.test.", IXFR, USA);
    transfer.authorities = ask(&server, "edge.test.", SOA, USA).answers;
    assert_eq!(code(&transfer), Refused);
    let changed = |change: fn(&mut Message)| {
        let mut query = query("globe", A, USA);
        change(&mut query);
        code(&query)
    };
    assert_eq!(changed(|query| _ = query.queries[0].set_query_class(DNSClass::CH)), Refused);
    let within_label = |query: &mut Message| {
        _ = query.queries[0].set_name(Name::from_labels([&b"x\x04edge"[..], b"test"]).unwrap());
    };
    assert_eq!(changed(within_label), Refused);
    assert_eq!(changed(|query| query.metadata.op_code = OpCode::Update), NotImp);
    assert_eq!(u16::from(changed(|query| _ = query.edns.as_mut().unwrap().set_version(1))), 16);
}

#[test]
fn malformed_queries_get_formerr_and_responses_nothing() {
    let server = server();
    let code = |bytes: &[u8]| {
        Some(Message::from_vec(&exchange(&server, bytes, Transport::Tcp, 0)?).unwrap().metadata.response_code)
    };
    let valid = query("globe", A, USA).to_vec().unwrap();
    for length in 0..valid.len() {
        assert_eq!(code(&valid[..length]), (length >= 12).then_some(FormErr), "{length}");
    }
    let prefix = valid.len() - 5;
    // The number of questions, a pointer in the question, the family, and prefixes that do not fit the address.
    for (at, byte) in [(5, 0), (5, 2), (12, 0xc0), (prefix - 1, 3), (prefix, 17), (prefix, 25), (prefix, 33)]
    {
        let mut query = valid.clone();
        query[at] = byte;
        assert_eq!(code(&query), Some(FormErr), "{byte} at {at}");
    }
    assert_eq!(code(&exchange(&server, &valid, Transport::Tcp, 0).unwrap()), None);
}

#[test]
fn node_that_is_not_ready_responds_with_servfail() {
    let server = Authority { is_ready: false, ..server() };
    for name in ["globe", "nobody"] {
        assert_eq!(ask(&server, name, A, USA).metadata.response_code, ServFail);
    }
}

#[test]
fn challenge_name_has_several_values_until_they_are_withdrawn_or_expire() {
    let mut server = server();
    let challenges = Arc::make_mut(&mut server.challenges);
    assert!([1, 2, 2, 3].into_iter().all(|number| challenges.add(&challenge(number), START)));
    assert!(!challenges.add(&Challenge { value: "v=spf1".to_owned(), ..challenge(0) }, START));
    challenges.remove(&challenge(3), START);
    assert_eq!(challenges.records(b"union", Moment::from_millis(300_000)).count(), 0);
    let response = ask(&server, "_ACME-challenge.Union", TXT, USA);
    assert_eq!(values(&response), [challenge(2).value, challenge(1).value]);
    assert_eq!((response.answers[0].ttl, scope(&response)), (1, 0));
    assert!(ask(&server, "_acme-challenge.globe", TXT, USA).answers.is_empty());
}

#[test]
fn only_receiving_regions_may_publish_a_challenge() {
    let permitted =
        ["de", "us", "mars"].map(|region| challenge(1).is_permitted(&policy(), &region.parse().unwrap()));
    assert_eq!(permitted, [true, false, false]);
}

#[test]
fn large_response_needs_tcp() {
    let limiter = RateLimiter::new(0, 0);
    for (count, has_edns, is_truncated) in
        [(8, false, false), (9, false, true), (20, true, false), (21, true, true), (300, true, true)]
    {
        let mut server = server();
        for number in 0..count {
            Arc::make_mut(&mut server.challenges).add(&challenge(number), START);
        }
        let mut query = query(CHALLENGE, TXT, USA);
        query.edns.take_if(|_| !has_edns);
        let bytes = exchange(&server, &query.to_vec().unwrap(), Transport::Udp(&limiter), 0).unwrap();
        let response = Message::from_vec(&bytes).unwrap();
        assert!(bytes.len() <= if has_edns { 1_232 } else { 512 });
        assert_eq!(
            (response.metadata.truncation, response.edns.is_some()),
            (is_truncated, has_edns),
            "{count}"
        );
        assert_eq!(send(&server, &query).answers.len(), count.min(64));
    }
}

#[test]
fn every_second_excess_response_is_truncated_and_no_larger_than_the_query() {
    let limiter = RateLimiter::new(2, 0x9e37_79b9_7f4a_7c15);
    let server = server();
    let query = query("globe", A, USA).to_vec().unwrap();
    let responses = [(); 6].map(|()| {
        let bytes = exchange(&server, &query, Transport::Udp(&limiter), 0)?;
        Some((Message::from_vec(&bytes).unwrap().metadata.truncation, bytes.len() - query.len()))
    });
    assert_eq!(
        responses,
        [Some((false, 16)), Some((false, 16)), Some((true, 0)), None, Some((true, 0)), None]
    );
}

#[test]
fn rate_is_limited_for_each_network_and_second() {
    let limiter = RateLimiter::new(1, 0x9e37_79b9_7f4a_7c15);
    for (source, millis, verdict) in [
        ("1.2.3.4", 0, Verdict::Respond),
        ("::ffff:1.2.3.200", 0, Verdict::Truncate),
        ("::ffff:1.2.4.4", 0, Verdict::Respond),
        ("2001:db8:0:100::1", 0, Verdict::Respond),
        ("2001:db8:0:1ff::2", 0, Verdict::Truncate),
        ("2001:db8:0:200::1", 0, Verdict::Respond),
        ("1.2.3.4", 999, Verdict::Drop),
        ("1.2.3.4", 1_000, Verdict::Respond),
    ] {
        assert_eq!(limiter.admit(source.parse().unwrap(), Moment::from_millis(millis)), verdict, "{source}");
    }
}
