//! Tests of the state machine with simulated time.

use super::*;

struct Simulation {
    machine: Machine,
    now: Instant,
    start: Instant,
}

impl Simulation {
    fn new() -> Self {
        let now = Instant::now();
        Self { machine: Machine::new(PeerConfig::default(), 7, now), now, start: now }
    }

    fn healthy() -> Self {
        let mut simulation = Self::new();
        assert_eq!(simulation.step(), Action::Dial);
        simulation.on(Event::Connected);
        assert_eq!(simulation.step(), Action::Probe);
        simulation.on(Event::ProbeSucceeded);
        simulation
    }

    /// Advances the time to the next action and starts it.
    fn step(&mut self) -> Action {
        let (at, _) = self.machine.next().expect("something is due");
        self.now = self.now.max(at);
        self.machine.begin().expect("something is due")
    }

    fn on(&mut self, event: Event) {
        self.machine.on(event, self.now);
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    fn state(&self) -> PeerState {
        self.machine.state()
    }

    fn backoff(&self) -> Duration {
        match self.state() {
            PeerState::Ejected { backoff, .. } => backoff,
            state => panic!("not ejected: {state:?}"),
        }
    }
}

#[test]
fn a_new_endpoint_is_probed_before_it_is_used() {
    let mut simulation = Simulation::new();
    assert_eq!(simulation.state(), PeerState::Connecting);
    simulation.step();
    simulation.on(Event::Connected);
    assert_eq!(simulation.state(), PeerState::Probing);
    assert!(!simulation.state().is_usable());
    assert_eq!(simulation.step(), Action::Probe);
    simulation.on(Event::ProbeSucceeded);
    assert_eq!(simulation.state(), PeerState::Healthy);
    let (next, action) = simulation.machine.next().unwrap();
    let distance = next - simulation.now;
    assert_eq!(action, Action::Probe);
    assert!((4.0..=6.0).contains(&distance.as_secs_f64()), "{distance:?}");
}

#[test]
fn a_killed_server_is_ejected_within_two_seconds() {
    let mut simulation = Simulation::healthy();
    simulation.pass(Duration::from_secs(3));
    let killed = simulation.now;
    simulation.on(Event::ConnectionLost);
    assert!(!simulation.state().is_usable());
    for _ in 0..2 {
        assert_eq!(simulation.step(), Action::Dial);
        simulation.on(Event::DialFailed(Failure::Refused));
    }
    assert_eq!(simulation.backoff(), Duration::from_secs(1));
    assert!(simulation.now - killed <= Duration::from_secs(2));
}

#[test]
fn a_silent_endpoint_is_ejected_within_fifteen_seconds() {
    for seed in 0..100 {
        let mut simulation = Simulation::healthy();
        simulation.machine.rng = SmallRng::seed_from_u64(seed);
        simulation.on(Event::ProbeSucceeded);
        let silent = simulation.now;
        while !matches!(simulation.state(), PeerState::Ejected { .. }) {
            match simulation.step() {
                // The kernel of a frozen machine still accepts connections.
                Action::Dial => simulation.on(Event::Connected),
                Action::Probe => {
                    simulation.pass(PeerConfig::default().probe_timeout);
                    simulation.on(Event::ProbeFailed(Failure::Silent));
                }
            }
        }
        assert!(simulation.now - silent <= Duration::from_secs(15), "{:?}", simulation.now - silent);
    }
}

#[test]
fn a_suspect_stays_in_use_and_recovers_with_a_successful_probe() {
    let mut simulation = Simulation::healthy();
    simulation.step();
    simulation.on(Event::ProbeFailed(Failure::Answered));
    assert_eq!(simulation.state(), PeerState::Suspect { failures: 1 });
    assert!(simulation.state().is_usable());
    let before = simulation.now;
    assert_eq!(simulation.step(), Action::Dial);
    assert_eq!(simulation.now - before, Duration::from_secs(1));
    simulation.on(Event::Connected);
    assert!(simulation.state().is_usable(), "the old connection is used until the new one is probed");
    assert_eq!(simulation.step(), Action::Probe);
    simulation.on(Event::ProbeSucceeded);
    assert_eq!(simulation.state(), PeerState::Healthy);
}

#[test]
fn after_a_timeout_a_new_connection_is_opened() {
    let mut simulation = Simulation::healthy();
    simulation.step();
    simulation.on(Event::ProbeFailed(Failure::Silent));
    assert_eq!(simulation.step(), Action::Dial);
}

#[test]
fn the_backoff_doubles_up_to_its_maximum_and_is_reset_after_recovery() {
    let mut simulation = Simulation::new();
    let mut backoffs = Vec::new();
    while backoffs.len() < 9 {
        simulation.step();
        simulation.on(Event::DialFailed(Failure::Silent));
        if let PeerState::Ejected { until, backoff } = simulation.state() {
            assert!(until - simulation.now >= backoff && until - simulation.now <= backoff.mul_f64(1.5));
            backoffs.push(backoff.as_secs());
        }
    }
    assert_eq!(backoffs, [1, 2, 4, 8, 10, 10, 10, 10, 10]);
    assert_eq!(simulation.step(), Action::Dial);
    assert_eq!(simulation.state(), PeerState::Probation);
    simulation.on(Event::Connected);
    assert_eq!(simulation.state(), PeerState::Probation, "an open connection does not end the probation");
    simulation.step();
    simulation.on(Event::ProbeSucceeded);
    simulation.pass(Duration::from_secs(61));
    simulation.on(Event::ConnectionLost);
    for _ in 0..2 {
        simulation.step();
        simulation.on(Event::DialFailed(Failure::Refused));
    }
    assert_eq!(simulation.backoff(), Duration::from_secs(1));
}

#[test]
fn refused_connections_are_retried_every_second() {
    let mut simulation = Simulation::new();
    let began = simulation.now;
    for _ in 0..60 {
        simulation.step();
        simulation.on(Event::DialFailed(Failure::Refused));
    }
    assert!(simulation.now - began < Duration::from_secs(90));
}

#[test]
fn an_ejected_endpoint_that_reports_serving_is_probed_immediately() {
    let mut simulation = Simulation::healthy();
    while !matches!(simulation.state(), PeerState::Ejected { .. }) {
        match simulation.step() {
            Action::Dial => simulation.on(Event::Connected),
            Action::Probe => simulation.on(Event::ProbeFailed(Failure::Answered)),
        }
    }
    simulation.on(Event::Serves);
    assert_eq!(simulation.machine.next(), Some((simulation.now, Action::Probe)));
    simulation.step();
    simulation.on(Event::ProbeSucceeded);
    assert_eq!(simulation.state(), PeerState::Healthy);
}

#[test]
fn the_backoff_of_a_flapping_endpoint_increases() {
    let mut simulation = Simulation::healthy();
    let mut backoffs = Vec::new();
    for _ in 0..4 {
        for _ in 0..3 {
            simulation.pass(Duration::from_millis(150));
            simulation.on(Event::CallFailed(Failure::Answered));
        }
        backoffs.push(simulation.backoff().as_secs());
        simulation.step();
        simulation.on(Event::Connected);
        simulation.step();
        simulation.on(Event::ProbeSucceeded);
    }
    assert_eq!(backoffs, [1, 2, 4, 8]);
}

#[test]
fn one_failure_in_probation_ejects_again() {
    let mut simulation = Simulation::new();
    for _ in 0..2 {
        simulation.step();
        simulation.on(Event::DialFailed(Failure::Refused));
    }
    simulation.step();
    simulation.on(Event::DialFailed(Failure::Silent));
    assert_eq!(simulation.backoff(), Duration::from_secs(2));
}

#[test]
fn simultaneous_call_failures_count_once() {
    let mut simulation = Simulation::healthy();
    for _ in 0..50 {
        simulation.on(Event::CallFailed(Failure::Answered));
    }
    assert_eq!(simulation.state(), PeerState::Suspect { failures: 1 });
    assert_eq!(simulation.machine.next(), Some((simulation.now, Action::Probe)), "a probe is scheduled immediately");
    simulation.on(Event::CallSucceeded);
    assert_eq!(simulation.state(), PeerState::Healthy);
}

#[test]
fn failed_calls_eject_unless_others_succeed_in_between() {
    let mut simulation = Simulation::healthy();
    for _ in 0..10 {
        simulation.pass(Duration::from_secs(1));
        simulation.on(Event::CallFailed(Failure::Answered));
        simulation.on(Event::CallSucceeded);
    }
    assert!(simulation.state().is_usable());
    for _ in 0..3 {
        simulation.pass(Duration::from_secs(1));
        simulation.on(Event::CallFailed(Failure::Answered));
    }
    std::assert_matches!(simulation.state(), PeerState::Ejected { .. });
}

#[test]
fn a_successful_call_does_not_clear_a_failed_probe() {
    let mut simulation = Simulation::healthy();
    simulation.step();
    simulation.on(Event::ProbeFailed(Failure::Answered));
    simulation.on(Event::CallSucceeded);
    assert_eq!(simulation.state(), PeerState::Suspect { failures: 1 });
}

#[test]
fn a_connection_closed_by_the_server_is_replaced_immediately() {
    let mut simulation = Simulation::healthy();
    simulation.pass(Duration::from_secs(3600));
    let lost = simulation.now;
    simulation.on(Event::ConnectionLost);
    assert_eq!(simulation.step(), Action::Dial);
    simulation.on(Event::Connected);
    assert_eq!(simulation.step(), Action::Probe);
    simulation.on(Event::ProbeSucceeded);
    assert_eq!(simulation.now, lost);
    assert_eq!(simulation.state(), PeerState::Healthy);
}

#[test]
fn a_pod_that_ends_while_a_new_connection_is_probed_causes_no_pause() {
    let mut simulation = Simulation::healthy();
    simulation.step();
    simulation.on(Event::ProbeFailed(Failure::Answered));
    assert_eq!(simulation.step(), Action::Dial);
    simulation.on(Event::Connected);
    simulation.on(Event::ConnectionLost);
    assert_eq!(simulation.machine.next(), Some((simulation.now, Action::Dial)));
}

#[test]
fn short_lived_connections_do_not_cause_a_busy_loop() {
    let mut simulation = Simulation::healthy();
    for _ in 0..10 {
        simulation.on(Event::ConnectionLost);
        simulation.step();
        simulation.on(Event::Connected);
        simulation.step();
        simulation.on(Event::ProbeSucceeded);
    }
    assert!(simulation.now - simulation.start >= Duration::from_secs(9));
}

#[test]
fn every_sequence_of_events_has_a_next_action() {
    let events = [
        Event::Connected,
        Event::DialFailed(Failure::Refused),
        Event::ProbeSucceeded,
        Event::ProbeFailed(Failure::Silent),
        Event::CallSucceeded,
        Event::CallFailed(Failure::Broken),
        Event::ConnectionLost,
        Event::Serves,
    ];
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..200 {
        let mut simulation = Simulation::new();
        for _ in 0..200 {
            simulation.pass(Duration::from_millis(rng.random_range(0..500)));
            let under_way = if simulation.machine.next().is_some() && rng.random_bool(0.5) {
                Some(simulation.step())
            } else {
                None
            };
            // Attempts end with one of their own events. Events of calls and connections can occur at any time.
            let of_attempt = match under_way {
                Some(Action::Dial) => Some(events[rng.random_range(0..2)]),
                Some(Action::Probe) => Some(events[rng.random_range(2..4)]),
                None => None,
            };
            simulation.on(events[rng.random_range(4..8)]);
            if let Some(event) = of_attempt {
                simulation.on(event);
            }
            assert!(simulation.machine.next().is_some(), "{:?}", simulation.machine);
        }
    }
}

#[test]
fn an_overdue_attempt_takes_the_endpoint_out_of_use_and_may_still_succeed() {
    let mut simulation = Simulation::healthy();
    assert_eq!(simulation.step(), Action::Probe);
    simulation.on(Event::ProbeFailed(Failure::Silent));
    assert_eq!(simulation.step(), Action::Dial);
    simulation.on(Event::DialOverdue);
    assert!(simulation.state().is_usable());
    simulation.on(Event::DialOverdue);
    assert!(!simulation.state().is_usable() && simulation.machine.next().is_none(), "the attempt continues");
    simulation.on(Event::Connected);
    assert_eq!(simulation.step(), Action::Probe);
    simulation.on(Event::ProbeSucceeded);
    assert_eq!(simulation.state(), PeerState::Healthy);
}

#[test]
fn no_backoff_follows_a_long_attempt() {
    let mut simulation = Simulation::new();
    for _ in 0..10 {
        assert_eq!(simulation.step(), Action::Dial);
        (0..3).for_each(|_| simulation.on(Event::DialOverdue));
        simulation.pass(Duration::from_secs(19));
        simulation.on(Event::DialFailed(Failure::Silent));
        assert_eq!(simulation.machine.next(), Some((simulation.now, Action::Dial)));
    }
}
