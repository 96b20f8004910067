//! Tests of the states of endpoints with real servers.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::common::{Feed, Proxy, Server, ask, dialer, only, quick, until, until_healthy};
use farview_channels::{ChannelConfig, Peer, PeerConfig, PeerSet, PeerState, TransportStatus};
use farview_discovery::Address;
use farview_testkit::{NEVER, ports};
use tokio::net::TcpListener;

#[tokio::test]
async fn an_endpoint_is_used_after_it_is_serving_and_identified() {
    let server = Server::start("a").await;
    server.serve(false).await;
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), quick());
    until(&set, "ejected", |peers| {
        matches!(peers.peers().first().map(|p| p.status().state), Some(PeerState::Ejected { .. }))
    })
    .await;
    let peer = only(&set);
    assert!(peer.live().is_none());
    let status = ask(peer.channel()).await.unwrap_err();
    assert_eq!(TransportStatus::of(&status), TransportStatus::Unsent);
    assert!(
        status.message().contains("NOT_SERVING") && status.message().contains(&server.addr.to_string()),
        "{status}"
    );
    server.serve(true).await;
    until_healthy(&set, 1).await;
    assert_eq!(*peer.live().unwrap().identity, "a");
    assert_eq!(ask(peer.channel()).await.unwrap(), ["a", "a"]);
}

#[tokio::test]
async fn a_refused_endpoint_is_ejected_sooner_than_after_other_failures() {
    let config = PeerConfig { failures: u32::MAX, probe_interval: NEVER, ..quick() };
    let set = Feed::new(&[ports::free().unwrap().into()]).follow(dialer(ChannelConfig::default(), None), config);
    until(&set, "ejected", |peers| {
        matches!(peers.peers().first().map(|p| p.status().state), Some(PeerState::Ejected { .. }))
    })
    .await;
    let status = only(&set).status();
    assert_eq!(status.last_error.unwrap().1, "connection refused");
    assert!(set.peers().is_tried());
}

#[tokio::test]
async fn a_silent_server_is_ejected() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = PeerConfig { probe_timeout: Duration::from_millis(200), ..quick() };
    let set = Feed::new(&[silent.local_addr().unwrap().into()]).follow(dialer(ChannelConfig::default(), None), config);
    until(&set, "ejected", |peers| {
        matches!(peers.peers().first().map(|p| p.status().state), Some(PeerState::Ejected { .. }))
    })
    .await;
    assert!(only(&set).status().last_error.unwrap().1.contains("no answer to the probe"));
}

#[tokio::test]
async fn an_endpoint_with_a_slow_identity_is_used_if_it_answers_health_checks() {
    let server = Server::start("a").await;
    server.behaviour.info_delay_ms.store(2_000, Ordering::Relaxed);
    let config = PeerConfig { probe_timeout: Duration::from_secs(1), ..quick() };
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), config);
    until_healthy(&set, 1).await;
    // The first probe includes a health check, the second one does so only because the identity is late.
    let before = only(&set).status().last_healthy;
    until(&set, "probed again", |peers| peers.peers()[0].status().last_healthy > before).await;
    assert!(only(&set).status().last_error.is_none(), "{:?}", only(&set).status());
}

#[tokio::test]
async fn a_server_that_speaks_another_protocol_is_never_used() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = tokio::io::AsyncWriteExt::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let set = Feed::new(&[addr.into()]).follow(dialer(ChannelConfig::default(), None), quick());
    until(&set, "ejected", |peers| {
        matches!(peers.peers().first().map(|p| p.status().state), Some(PeerState::Ejected { .. }))
    })
    .await;
    assert_eq!(only(&set).status().generation, 0);
    task.abort();
}

#[tokio::test]
async fn a_frozen_endpoint_is_ejected_and_its_open_stream_is_cut() {
    let server = Server::start("a").await;
    server.behaviour.hang.store(true, Ordering::Relaxed);
    let proxy = Proxy::start(server.addr).await;
    let channel = ChannelConfig {
        ping_interval: Duration::from_millis(500),
        ping_timeout: Duration::from_millis(500),
        ..ChannelConfig::default()
    };
    let config = PeerConfig { probe_timeout: Duration::from_millis(500), ..quick() };
    let set = Feed::new(&[proxy.addr.into()]).follow(dialer(channel, None), config);
    until_healthy(&set, 1).await;
    let live = only(&set).live().unwrap();
    let stream = tokio::spawn(ask(live.channel));
    while server.calls() == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    proxy.freeze(true);
    let status = tokio::time::timeout(Duration::from_secs(20), stream).await.unwrap().unwrap().unwrap_err();
    assert_eq!(TransportStatus::of(&status), TransportStatus::Broken, "{status:?}");
    assert_eq!(status.code(), tonic::Code::Unavailable);
    assert!(status.message().contains(&proxy.addr.to_string()), "{status}");
    until(&set, "ejected", |peers| matches!(peers.peers()[0].status().state, PeerState::Ejected { .. })).await;
    proxy.freeze(false);
    until_healthy(&set, 1).await;
}

#[tokio::test]
async fn a_killed_server_is_detected_and_used_again_after_its_restart() {
    let mut server = Server::start("a").await;
    // Without probes, only the end of the connection shows that the server is gone.
    let config = PeerConfig { probe_interval: NEVER, ..quick() };
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), config);
    until_healthy(&set, 1).await;
    let peer = only(&set);
    server.kill();
    until(&set, "not in use", |peers| peers.peers()[0].live().is_none()).await;
    assert_eq!(*peer.identity().unwrap(), "a", "the identity is kept");
    let _server = Server::start_at("a", server.addr).await;
    until_healthy(&set, 1).await;
    assert_eq!(peer.status().generation, 1, "the same endpoint has returned");
    assert!(peer.status().connects >= 2);
    assert!(
        peer.history().iter().any(|t| t.from == PeerState::Healthy && t.reason == "connection lost"),
        "{:?}",
        peer.history()
    );
}

#[tokio::test]
async fn behind_a_load_balancer_another_instance_is_found_without_interruption() {
    let leaving = Server::start("a").await;
    let staying = Server::start("a").await;
    let balancer = Proxy::start(leaving.addr).await;
    let set = Feed::new(&[balancer.addr.into()]).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    balancer.lead(staying.addr);
    leaving.serve(false).await;
    until(&set, "another connection", |peers| peers.peers()[0].status().connects == 2).await;
    until(&set, "healthy", |peers| peers.peers()[0].status().state == PeerState::Healthy).await;
    let peer = only(&set);
    assert!(
        peer.history().iter().skip_while(|t| t.to != PeerState::Healthy).all(|t| t.to.is_usable()),
        "{:?}",
        peer.history()
    );
    assert_eq!(ask(peer.live().unwrap().channel).await.unwrap(), ["a", "a"]);
    assert_eq!((leaving.calls(), staying.calls()), (0, 1));
}

#[tokio::test]
async fn a_reused_address_starts_a_new_generation() {
    let mut first = Server::start("a").await;
    let set = Feed::new(&[first.address()]).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    let of_a = only(&set).live().unwrap();
    first.kill();
    let _second = Server::start_at("b", first.addr).await;
    until(&set, "b is known", |peers| peers.peers()[0].live().is_some_and(|live| *live.identity == "b")).await;
    assert_eq!(only(&set).live().unwrap().generation, of_a.generation + 1);
    let status = ask(of_a.channel).await.unwrap_err();
    assert_eq!(TransportStatus::of(&status), TransportStatus::Unsent, "a channel to a never reaches b");
}

#[tokio::test]
async fn an_address_that_returns_within_the_drain_time_reuses_its_connection() {
    let server = Server::start("a").await;
    let feed = Feed::new(&[server.address()]);
    let set = feed.follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    for _ in 0..20 {
        feed.set(&[]);
        until(&set, "left", |peers| peers.peers().is_empty()).await;
        feed.set(&[server.address()]);
        until(&set, "joined", |peers| peers.peers().len() == 1).await;
        assert!(only(&set).live().is_some(), "usable immediately");
    }
    assert_eq!(only(&set).status().connects, 1);
}

#[tokio::test]
async fn an_open_call_finishes_after_its_endpoint_is_removed() {
    let server = Server::start("a").await;
    server.behaviour.delay_ms.store(500, Ordering::Relaxed);
    let feed = Feed::new(&[server.address()]);
    let set = feed.follow(dialer(ChannelConfig::default(), None), PeerConfig { drain: Duration::ZERO, ..quick() });
    until_healthy(&set, 1).await;
    let call = tokio::spawn(ask(only(&set).live().unwrap().channel));
    while server.calls() == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    feed.set(&[]);
    until(&set, "left", |peers| peers.peers().is_empty()).await;
    assert_eq!(call.await.unwrap().unwrap(), ["a", "a"]);
}

#[tokio::test]
async fn unavailable_responses_trigger_a_probe() {
    let server = Server::start("a").await;
    let set = Feed::new(&[server.address()])
        .follow(dialer(ChannelConfig::default(), None), PeerConfig { probe_interval: NEVER, ..quick() });
    until_healthy(&set, 1).await;
    server.behaviour.unavailable.store(true, Ordering::Relaxed);
    let peer = only(&set);
    let mut suspected = false;
    for _ in 0..500 {
        match ask(peer.channel()).await {
            Err(status) if TransportStatus::of(&status) == TransportStatus::Unavailable => {}
            other => panic!("{other:?}"),
        }
        // The server still reports SERVING, so the probe triggered by the failed calls succeeds and clears the suspicion.
        suspected |= peer.history().iter().any(|t| matches!(t.to, PeerState::Suspect { .. }));
        if suspected {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(suspected);
    until(&set, "cleared", |peers| peers.peers()[0].status().state == PeerState::Healthy).await;
}

#[tokio::test]
async fn pings_are_sent_only_while_streams_are_open_and_never_faster_than_the_interval() {
    let server = Server::start("a").await;
    let proxy = Proxy::start(server.addr).await;
    let interval = Duration::from_millis(300);
    let channel =
        ChannelConfig { ping_interval: interval, silence_timeout: Duration::ZERO, ..ChannelConfig::default() };
    let config = PeerConfig { probe_interval: NEVER, ..quick() };
    let set = Feed::new(&[proxy.addr.into()]).follow(dialer(channel, None), config);
    until_healthy(&set, 1).await;
    let before = proxy.pings().len();
    tokio::time::sleep(interval * 5).await;
    assert_eq!(proxy.pings().len(), before, "an idle connection is not pinged");
    server.behaviour.hang.store(true, Ordering::Relaxed);
    let opened = Instant::now();
    let stream = tokio::spawn(ask(only(&set).channel()));
    let enough = async {
        while proxy.pings().len() < before + 4 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), enough).await.unwrap();
    stream.abort();
    // The proxy may see a ping late, but never early.
    for (earlier, seen) in (0..).zip(&proxy.pings()[before..]) {
        assert!(*seen - opened >= interval * earlier, "{earlier} pings within {:?}", *seen - opened);
    }
}

#[tokio::test]
async fn a_static_host_name_is_resolved_when_connecting() {
    let server = Server::start("a").await;
    let address = Address::new("localhost", server.addr.port());
    let set = Feed::new(std::slice::from_ref(&address)).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    assert_eq!(only(&set).address(), &address);
    assert_eq!(ask(only(&set).channel()).await.unwrap(), ["a", "a"]);
}

#[tokio::test]
async fn an_ipv6_endpoint_is_used() {
    let server = Server::start_at("a", "[::1]:0".parse().unwrap()).await;
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    assert_eq!(ask(only(&set).channel()).await.unwrap(), ["a", "a"]);
}

#[tokio::test]
async fn an_interrupted_call_is_unavailable_and_not_unknown() {
    let mut server = Server::start("a").await;
    server.behaviour.mute.store(true, Ordering::Relaxed);
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    let call = tokio::spawn(ask(only(&set).channel()));
    while server.calls() == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    server.kill();
    let status = call.await.unwrap().unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}");
    assert_eq!(TransportStatus::of(&status), TransportStatus::Broken);
}

/// Returns a server that closes connections at a certain age, and its peer.
async fn aging(age: Duration) -> (Server, PeerSet<String>, Peer<String>) {
    let server = Server::start_aging("a", "127.0.0.1:0".parse().unwrap(), Some(age)).await;
    // A connection that ends within the retry interval is replaced with a delay.
    let config = PeerConfig { retry_interval: Duration::from_millis(1), ..quick() };
    let set = Feed::new(&[server.address()]).follow(dialer(ChannelConfig::default(), None), config);
    until_healthy(&set, 1).await;
    let peer = only(&set);
    (server, set, peer)
}

#[tokio::test]
async fn connections_closed_by_age_interrupt_no_calls() {
    let (server, _set, peer) = aging(Duration::from_millis(400)).await;
    server.behaviour.delay_ms.store(1500, Ordering::Relaxed);
    let long = tokio::spawn(ask(peer.channel()));
    while server.calls() == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    server.behaviour.delay_ms.store(0, Ordering::Relaxed);
    let last = peer.status().connects + 6;
    let mut calls = 0;
    let mut unsent = 0_u64;
    while peer.status().connects < last {
        calls += 1;
        let live = peer.live().unwrap();
        if let Err(status) = ask(live.channel).await {
            assert_eq!(TransportStatus::of(&status), TransportStatus::Unsent, "{status:?}");
            unsent += 1;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(
        long.await.unwrap().unwrap(),
        ["a", "a"],
        "an open stream is not cut when its connection reaches the maximum age"
    );
    assert_eq!(unsent, 0, "of {calls} calls over {} connections", peer.status().connects);
    assert!(!peer.history().iter().any(|t| matches!(t.to, PeerState::Ejected { .. })), "{:?}", peer.history());
}

#[tokio::test]
async fn a_call_survives_two_closed_connections_in_a_row() {
    let server = Server::start("a").await;
    let proxy = Proxy::start(server.addr).await;
    // A connection that ends within the retry interval is replaced with a delay.
    let config = PeerConfig { retry_interval: Duration::from_millis(1), ..quick() };
    let set = Feed::new(&[proxy.addr.into()]).follow(dialer(ChannelConfig::default(), None), config);
    until_healthy(&set, 1).await;
    server.behaviour.mute.store(true, Ordering::Relaxed);
    let mut call = tokio::spawn(ask(only(&set).channel()));
    for attempt in 1..=2 {
        while server.calls() < attempt {
            assert!(!call.is_finished(), "after {} attempts: {:?}", server.calls(), (&mut call).await);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        server.behaviour.mute.store(attempt < 2, Ordering::Relaxed);
        proxy.cut();
    }
    assert_eq!(call.await.unwrap().unwrap(), ["a", "a"]);
}

/// When a server closes a connection, it tells which calls it has not processed. Such calls are repeated on a new connection.
#[tokio::test(flavor = "multi_thread")]
async fn calls_rejected_by_a_closing_connection_are_repeated_on_the_next() {
    let (_server, _set, peer) = aging(Duration::from_millis(500)).await;
    let callers = (0..8).map(|_| {
        let peer = peer.clone();
        tokio::spawn(async move {
            while peer.status().connects < 8 {
                ask(peer.channel()).await.unwrap();
            }
        })
    });
    for caller in callers.collect::<Vec<_>>() {
        caller.await.unwrap();
    }
}

#[tokio::test]
async fn a_call_may_take_long_but_ends_when_its_server_is_silent() {
    let server = Server::start("a").await;
    server.behaviour.delay_ms.store(4_000, Ordering::Relaxed);
    let proxy = Proxy::start(server.addr).await;
    let config = PeerConfig { probe_interval: NEVER, ..quick() };
    let set = Feed::new(&[proxy.addr.into()]).follow(dialer(ChannelConfig::default(), None), config);
    until_healthy(&set, 1).await;
    ask(only(&set).channel()).await.unwrap();
    proxy.freeze(true);
    let status = ask(only(&set).channel()).await.unwrap_err();
    assert!(status.message().contains("no answer for 3s"), "{status:?}");
    until(&set, "not in use", |peers| peers.peers()[0].live().is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_call_that_follows_one_to_a_frozen_server_names_the_silence_too() {
    let server = Server::start("a").await;
    let proxy = Proxy::start(server.addr).await;
    let channel = ChannelConfig { silence_timeout: Duration::from_secs(1), ..ChannelConfig::default() };
    let config = PeerConfig { probe_interval: NEVER, probe_timeout: NEVER, failures: u32::MAX, ..quick() };
    let set = Feed::new(&[proxy.addr.into()]).follow(dialer(channel, None), config);
    until_healthy(&set, 1).await;
    proxy.freeze(true);
    // Some of the second calls are queued on the old connection while it ends.
    let twice = |channel: farview_channels::Channel| async move {
        [ask(channel.clone()).await.unwrap_err(), ask(channel).await.unwrap_err()]
    };
    let callers: tokio::task::JoinSet<_> = (0..50).map(|_| twice(only(&set).channel())).collect();
    for status in callers.join_all().await.concat() {
        assert!(status.message().contains("--farview.silence-timeout"), "{status}");
    }
}
