//! Connections to nodes with fixed responses.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use graticule_node_api::List;

use super::*;
use crate::lookups::LookupError;

const HEALTH: &str = r#"{"node":"eu-1","region":"eu","software":"0.4.0"}"#;
const UPDATE: &str = "id: nodes:1-7\nevent: nodes\ndata: {\"complete\":true,\"items\":{},\"removed\":[]}\n\n";

/// Serves a connection with fixed responses, and records the requested paths. Event streams end after
/// one event.
fn answer(mut stream: TcpStream, paths: &Mutex<Vec<String>>) {
    let mut buffer = [0; 4_096];
    while let Some(read) = stream.read(&mut buffer).ok().filter(|read| *read > 0) {
        let request = String::from_utf8_lossy(&buffer[..read]).into_owned();
        assert!(request.contains("authorization: Bearer secret\r\n"), "{request}");
        let path = request.split(' ').nth(1).unwrap().to_owned();
        let body = match path.as_str() {
            "/v1/health" => HEALTH,
            "/v1/session" => r#"{"name":"olga","role":"operator"}"#,
            _ => UPDATE,
        };
        paths.lock().unwrap().push(path);
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// Returns what a console makes of a node that refuses one path with a problem.
async fn refusal(path: &'static str, status: u16, kind: &str, subscriptions: Subscriptions) -> Event {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = vec![listener.local_addr().unwrap().to_string()];
    let problem =
        format!(r#"{{"type":"urn:graticule:admin:{kind}","title":"No","status":{status},"detail":"why"}}"#);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 4_096];
            let read = stream.read(&mut buffer).unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..read]);
            let (status, body) = match request.split([' ', '?']).nth(1).unwrap_or_default() {
                requested if requested == path => (status, problem.as_str()),
                "/v1/health" => (200, HEALTH),
                "/v1/session" => (200, r#"{"role":"viewer"}"#),
                _ => (200, ""),
            };
            let _ = write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}");
        }
    });
    let (events, mut receiver) = mpsc::channel(8);
    let (_subscriptions, subscriptions) = watch::channel(subscriptions);
    let (_commands, commands) = mpsc::channel(1);
    let first = async {
        loop {
            match receiver.recv().await.unwrap() {
                Event::Link(Link::Connected(_)) => {}
                Event::Answer(answer) if matches!(*answer, Answer::Health(_) | Answer::Session(_)) => {}
                event => return event,
            }
        }
    };
    let access = Access { addresses, token: None, authorities: None };
    let running = Box::pin(run(access, ConnectionChannels { subscriptions, commands, events }));
    tokio::select! { event = first => event, ended = running => panic!("{ended:?}") }
}

#[tokio::test]
async fn token_with_too_few_rights_is_reported_with_the_reason() {
    let event = refusal("/v1/session", 403, "role", Subscriptions::default()).await;
    let Event::Link(Link::Lost(address, why)) = event else { panic!("{event:?}") };
    assert_eq!(why, format!("{address} responds: No: why"));
}

#[tokio::test]
async fn refused_lookup_says_why_and_keeps_the_connection() {
    for (status, kind, error) in [
        (404, "unknown-path", LookupError::OlderRelease),
        (403, "role", LookupError::Failed("why".to_owned())),
    ] {
        let wanted = Subscriptions { capacity: true, ..Subscriptions::default() };
        let Event::Answer(answer) = refusal("/v1/capacity", status, kind, wanted).await else {
            panic!("{kind}")
        };
        assert_eq!(*answer, Answer::Capacity(Err(error)));
    }
}

#[tokio::test]
async fn wrong_scheme_is_reported_with_the_right_one() {
    let tls_alert = b"\x15\x03\x03\x00\x02\x02\x32";
    for (scheme, response, advice) in [
        ("http", &tls_alert[..], "the server uses TLS; use https://"),
        ("https", b"HTTP/1.1 400 Bad Request\r\n\r\n", "the server does not use TLS; use http://"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses = vec![format!("{scheme}://{}", listener.local_addr().unwrap())];
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 4_096]).unwrap() > 0);
            stream.write_all(response).unwrap();
            let _ = stream.read_to_end(&mut Vec::new());
        });
        let (events, mut receiver) = mpsc::channel(1);
        let (_subscriptions, subscriptions) = watch::channel(Subscriptions::default());
        let (_commands, commands) = mpsc::channel(1);
        let access = Access { addresses, token: None, authorities: None };
        let running = run(access, ConnectionChannels { subscriptions, commands, events });
        let lost = tokio::select! { lost = receiver.recv() => lost, ended = running => panic!("{ended:?}") };
        assert!(
            matches!(&lost, Some(Event::Link(Link::Lost(_, error))) if error.ends_with(advice)),
            "{lost:?}"
        );
    }
}

#[tokio::test]
async fn next_address_is_asked_if_one_fails_and_streams_are_resumed() {
    let [listener, closed] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [good, free] =
        [&listener, &closed].map(|listener| format!("http://{}/", listener.local_addr().unwrap()));
    drop(closed);
    let paths = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&paths);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let noted = Arc::clone(&noted);
            std::thread::spawn(move || answer(stream, &noted));
        }
    });
    let addresses = vec![free.clone(), good.clone()];
    let access = Access { addresses, token: Some("secret\n".into()), authorities: None };
    let (events, mut receiver) = mpsc::channel(8);
    let (_subscriptions, subscriptions) =
        watch::channel(Subscriptions { lists: vec![List::Nodes], ..Subscriptions::default() });
    let (_commands, commands) = mpsc::channel(1);
    let collect = async {
        let mut seen = Vec::new();
        while seen.len() < 6 {
            seen.push(receiver.recv().await.unwrap());
        }
        seen
    };
    let channels = ConnectionChannels { subscriptions, commands, events };
    let seen =
        tokio::select! { seen = collect => seen, ended = run(access, channels) => panic!("{ended:?}") };
    let [lost, link, health, session, nodes, again] = &seen[..] else { panic!("{seen:?}") };
    assert!(matches!(lost, Event::Link(Link::Lost(address, _)) if *address == free), "{lost:?}");
    assert!(matches!(link, Event::Link(Link::Connected(address)) if *address == good), "{link:?}");
    let answer = |event: &Event| match event {
        Event::Answer(answer) => Answer::clone(answer),
        event => panic!("{event:?}"),
    };
    assert!(matches!(answer(health), Answer::Health(_)), "{health:?}");
    assert!(matches!(answer(session), Answer::Session(session) if session.role == "operator"), "{session:?}");
    for update in [nodes, again] {
        assert!(matches!(answer(update), Answer::List(_)), "{update:?}");
    }
    let mut paths = paths.lock().unwrap().split_off(2);
    paths.retain(|path| path != "/v1/health");
    assert_eq!(paths[..2], ["/v1/watch?lists=nodes", "/v1/watch?after=nodes%3A1-7&lists=nodes"]);
}

#[tokio::test]
async fn node_that_falls_silent_is_left_for_the_next_one() {
    let [first, second] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses: Vec<_> =
        [&first, &second].map(|listener| listener.local_addr().unwrap().to_string()).into();
    let access = Access { addresses: addresses.clone(), token: Some("secret".into()), authorities: None };
    std::thread::spawn(move || {
        // The first node answers the two calls that begin a session, and then nothing.
        let mut open = Vec::new();
        let mut bodies = [HEALTH, r#"{"name":"olga","role":"operator"}"#].into_iter();
        for mut stream in first.incoming().flatten() {
            if let Some(body) = bodies.next() {
                assert!(stream.read(&mut [0; 4_096]).unwrap() > 0);
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                )
                .unwrap();
            }
            open.push(stream);
        }
    });
    std::thread::spawn(move || {
        for stream in second.incoming().flatten() {
            std::thread::spawn(move || answer(stream, &Mutex::default()));
        }
    });
    let (events, mut receiver) = mpsc::channel(8);
    let (_subscriptions, subscriptions) = watch::channel(Subscriptions::default());
    let (_commands, commands) = mpsc::channel(1);
    let collect = async {
        let mut links = Vec::new();
        while links.len() < 3 {
            match receiver.recv().await.unwrap() {
                Event::Link(Link::Connected(address)) => links.push(address),
                Event::Link(Link::Lost(_, error)) => links.push(error),
                _ => {}
            }
        }
        links
    };
    let channels = ConnectionChannels { subscriptions, commands, events };
    let links =
        tokio::select! { links = collect => links, ended = run(access, channels) => panic!("{ended:?}") };
    let lost = format!("no connection to {}: the admin API did not answer in time", addresses[0]);
    assert_eq!(links, [&*addresses[0], &*lost, &*addresses[1]]);
}
