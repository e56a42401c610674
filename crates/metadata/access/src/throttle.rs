//! Slows down clients that guess passwords.
//!
//! Failures are counted for each user, for each client address, and for each pair of both. A pair has some failures
//! free. After these, its attempts are checked one at a time, with a pause between them that doubles with each failure.
//! Only the failures of a pair delay it, so nobody can keep a user out by failing in the user's name from other
//! addresses, and the other users of an address are not affected. If a user or an address fails often, its pairs have
//! fewer free failures, which slows down attacks from many addresses, or on many users.
//!
//! Always holds: the memory is limited, and no lock is held while an attempt waits.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use base::MonoTime;
use catalog::AccessName;
use parking_lot::Mutex;

/// Free failures of a user from one address.
const FREE_FAILURES: u32 = 10;
/// Free failures if the user or the address has failed [`MANY_FAILURES`] times.
const FREE_FAILURES_UNDER_ATTACK: u32 = 1;
const MANY_FAILURES: u32 = 100;
/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Longest time that an attempt waits for those before it. Later ones are refused.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Failures are forgotten after one to two of these periods without another one.
const PERIOD: Duration = Duration::from_secs(600);
/// Most entries of a period. When there are more, the oldest failures are forgotten early.
const ENTRIES_MAX: usize = 10_000;

/// The recent failures to sign in.
#[derive(Default)]
pub struct Throttle {
    failures: Mutex<Failures>,
    /// Names are stored as hashes, because clients choose their length.
    hasher: RandomState,
}

/// The failures of the current and of the previous period.
#[derive(Default)]
struct Failures {
    current: HashMap<Subject, Record>,
    previous: HashMap<Subject, Record>,
    began: MonoTime,
}

/// What failures are counted for: a user, an address, or both together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Subject {
    user: Option<u64>,
    address: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    failures: u32,
    /// When the next attempt may be checked.
    next: MonoTime,
}

/// Attempts of one user from one address.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    user: u64,
    address: IpAddr,
}

impl Throttle {
    /// The source of an attempt.
    pub fn source(&self, user: &AccessName, address: IpAddr) -> Source {
        Source { user: self.hasher.hash_one(user), address: network(address) }
    }

    /// How long an attempt has to wait before its proof is checked. Returns `None` if it has to be refused, because too
    /// many others wait already.
    pub fn wait(&self, source: Source, now: MonoTime) -> Option<Duration> {
        let mut failures = self.failures.lock();
        let Some(pause) = failures.pause(source) else { return Some(Duration::ZERO) };
        let record = failures.record(source.pair());
        let begin = record.next.max(now);
        let wait = begin.since(now);
        if wait > WAIT_MAX {
            return None;
        }
        record.next = begin + pause;
        Some(wait)
    }

    /// Records a wrong proof.
    pub fn failed(&self, source: Source, now: MonoTime) {
        let mut failures = self.failures.lock();
        failures.begin_period(now);
        for subject in [source.pair(), source.user(), source.address()] {
            let record = failures.record(subject);
            record.failures = record.failures.saturating_add(1);
        }
        if let Some(pause) = failures.pause(source) {
            let record = failures.record(source.pair());
            record.next = record.next.max(now + pause);
        }
    }

    /// Records a correct proof, which proves that the earlier failures of this user from this address were mistakes.
    pub fn succeeded(&self, source: Source) {
        let mut failures = self.failures.lock();
        failures.current.remove(&source.pair());
        failures.previous.remove(&source.pair());
    }
}

impl Failures {
    /// The pause after an attempt from `source`, if its free failures are used up.
    fn pause(&self, source: Source) -> Option<Duration> {
        let is_attacked =
            [source.user(), source.address()].iter().any(|subject| self.count(subject) >= MANY_FAILURES);
        let free = if is_attacked { FREE_FAILURES_UNDER_ATTACK } else { FREE_FAILURES };
        let excess = self.count(&source.pair()).checked_sub(free)?;
        Some(PAUSE_MIN.saturating_mul(2_u32.saturating_pow(excess)).min(PAUSE_MAX))
    }

    fn count(&self, subject: &Subject) -> u32 {
        let record = self.current.get(subject).or_else(|| self.previous.get(subject));
        record.map_or(0, |record| record.failures)
    }

    fn record(&mut self, subject: Subject) -> &mut Record {
        let previous = &mut self.previous;
        self.current.entry(subject).or_insert_with(|| previous.remove(&subject).unwrap_or_default())
    }

    fn begin_period(&mut self, now: MonoTime) {
        if now.since(self.began) >= PERIOD || self.current.len() >= ENTRIES_MAX {
            self.previous = std::mem::take(&mut self.current);
            self.began = now;
        }
    }
}

impl Source {
    fn pair(self) -> Subject {
        Subject { user: Some(self.user), address: Some(self.address) }
    }

    fn user(self) -> Subject {
        Subject { user: Some(self.user), address: None }
    }

    fn address(self) -> Subject {
        Subject { user: None, address: Some(self.address) }
    }
}

/// The address, or the network of an IPv6 address: a single machine usually has a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: MonoTime = MonoTime(Duration::from_secs(1_000));

    fn source(throttle: &Throttle, user: &str, address: &str) -> Source {
        throttle.source(&AccessName::new("admin", user), address.parse().expect("an address"))
    }

    fn fail(throttle: &Throttle, source: Source, times: u32, now: MonoTime) {
        (0..times).for_each(|_| throttle.failed(source, now));
    }

    #[test]
    fn the_pause_between_attempts_doubles_after_some_failures() {
        let throttle = Throttle::default();
        let source = source(&throttle, "ada", "10.0.0.1");
        let mut now = START;
        fail(&throttle, source, FREE_FAILURES - 1, now);
        assert_eq!(throttle.wait(source, now), Some(Duration::ZERO));
        let mut waits = Vec::new();
        for _ in 0..9 {
            throttle.failed(source, now);
            let wait = throttle.wait(source, now).expect("nobody else waits");
            waits.push(wait.as_millis());
            now = now + wait;
        }
        assert_eq!(waits, [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    }

    #[test]
    fn parallel_attempts_are_checked_one_after_the_other_until_too_many_wait() {
        let throttle = Throttle::default();
        let source = source(&throttle, "ada", "10.0.0.1");
        fail(&throttle, source, FREE_FAILURES + 5, START);
        let waits: Vec<Option<u128>> =
            (0..5).map(|_| throttle.wait(source, START).map(|wait| wait.as_millis())).collect();
        assert_eq!(waits, [Some(3_200), Some(6_400), Some(9_600), None, None]);
    }

    #[test]
    fn other_addresses_and_other_users_do_not_wait() {
        let throttle = Throttle::default();
        fail(&throttle, source(&throttle, "ada", "10.0.0.1"), 10_000, START);
        for (user, address) in [("ada", "10.0.0.2"), ("grace", "10.0.0.1"), ("ada", "::1")] {
            assert_eq!(throttle.wait(source(&throttle, user, address), START), Some(Duration::ZERO));
        }
    }

    #[test]
    fn an_attack_on_a_user_from_many_addresses_leaves_each_one_free_failure() {
        let throttle = Throttle::default();
        for last in 0..100 {
            throttle.failed(source(&throttle, "ada", &format!("10.0.0.{last}")), START);
        }
        let next = source(&throttle, "ada", "10.0.1.1");
        assert_eq!(throttle.wait(next, START), Some(Duration::ZERO));
        throttle.failed(next, START);
        assert_eq!(throttle.wait(next, START), Some(PAUSE_MIN));
    }

    #[test]
    fn addresses_of_one_ipv6_network_are_one_source() {
        let throttle = Throttle::default();
        fail(&throttle, source(&throttle, "ada", "2001:db8::1"), FREE_FAILURES, START);
        let wait = |address: &str| throttle.wait(source(&throttle, "ada", address), START);
        assert_eq!(wait("2001:db8::ffff"), Some(PAUSE_MIN));
        assert_eq!(wait("2001:db8:0:1::1"), Some(Duration::ZERO));
    }

    #[test]
    fn failures_are_forgotten_after_a_success_or_with_time() {
        let throttle = Throttle::default();
        let (ada, grace) = (source(&throttle, "ada", "10.0.0.1"), source(&throttle, "grace", "10.0.0.1"));
        fail(&throttle, ada, FREE_FAILURES, START);
        throttle.succeeded(ada);
        assert_eq!(throttle.wait(ada, START), Some(Duration::ZERO));
        fail(&throttle, ada, FREE_FAILURES, START);
        for periods in 1..=2 {
            throttle.failed(grace, START + PERIOD * periods);
        }
        throttle.failed(ada, START + PERIOD * 2);
        assert_eq!(throttle.wait(ada, START + PERIOD * 2), Some(Duration::ZERO));
    }

    #[test]
    fn any_number_of_names_uses_limited_memory() {
        let throttle = Throttle::default();
        for number in 0..3 * ENTRIES_MAX {
            throttle.failed(source(&throttle, &number.to_string(), "10.0.0.1"), START);
        }
        let failures = throttle.failures.lock();
        assert!(failures.current.len() + failures.previous.len() <= 2 * (ENTRIES_MAX + 3));
    }
}
