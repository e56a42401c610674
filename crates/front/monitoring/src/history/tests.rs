//! The history over restarts, with several nodes, and at its limits.

use super::archive::{NODES_MAX, SPANS_MAX};
use super::*;

const STEP: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_hours(24);
const OWN: NodeId = NodeId(1);

/// Adds the samples of a process that runs `rate` commands per second in one bucket of latencies. Returns the time then.
fn run(history: &History, samples: u32, rate: f64, bucket: usize) -> MonoTime {
    for time in (0..=samples).map(|number| SAMPLE_INTERVAL * number) {
        let mut values = Values::default();
        values[0] = 7.0;
        values[GAUGES] = rate * time.as_secs_f64();
        values[SERIES.len() + bucket] = values[GAUGES];
        let fsyncs = time.as_secs();
        let effort = Effort { cpu_us: 250_000 * fsyncs, fsyncs, fsync_us: 1_000 * fsyncs * rate as u64 };
        history.add(
            MonoTime(time),
            values,
            DiskSpace { stored_bytes: 5, free_bytes: samples.into() },
            effort,
        );
    }
    assert!(history.samples.lock().len() <= SAMPLES_MAX);
    MonoTime(SAMPLE_INTERVAL * samples)
}

fn answer(samples: u32, rate: f64, bucket: usize) -> Document {
    let history = History::default();
    history.answer(OWN, Periods::new(run(&history, samples, rate, bucket), Duration::ZERO, STEP, 2))
}

fn add_answer(sums: &mut [Option<Point>], answer: &Document) {
    for (sum, point) in sums.iter_mut().zip(points_of(std::slice::from_ref(answer))) {
        point.into_iter().for_each(|point| point.add_to(sum));
    }
}

/// Collects hourly for some days from nodes whose reads per second are the number of the day. Returns the time then.
fn collect(history: &History, names: &[String], days: std::ops::Range<u32>) -> MonoTime {
    let hour = |number| MonoTime(Duration::from_hours(1) * number);
    for number in days.start * 24..days.end * 24 {
        let mut point = Point::default();
        (point.values[0], point.values[GAUGES]) = (7.0, (number / 24).into());
        for (name, id) in names.iter().zip(1..) {
            let periods = Periods::new(hour(number + 1), Duration::ZERO, Duration::from_mins(2), 30);
            history.archive.lock().add(
                (name, NodeId(id)),
                periods,
                vec![Some(point); periods.count as usize],
            );
        }
        history.compact(hour(number + 1));
        assert!(history.archive.lock().spans() <= SPANS_MAX);
    }
    hour(days.end * 24)
}

/// The reads per second around noon of each of the last eight days, without the answer of any node.
fn daily_reads(history: &History, now: MonoTime, only: Option<&str>) -> Vec<Option<i64>> {
    let noon = |day| Periods::new(now, DAY * day + DAY / 2, Duration::from_mins(30), 1);
    let point = |day| history.sums(noon(day), only, &Survey::default())[0];
    (0..8).map(|day| Some(point(day)?.values[GAUGES].round() as i64)).collect()
}

fn reads(history: &History, now: MonoTime, step: Duration, count: u32) -> Vec<Option<f64>> {
    let mut sums = vec![None; count as usize];
    add_answer(&mut sums, &history.answer(OWN, Periods::new(now, Duration::ZERO, step, count)));
    sums.iter().map(|point| Some(point.as_ref()?.values[GAUGES])).collect()
}

#[test]
fn rates_and_latencies_are_those_of_all_nodes_that_ran_at_the_time() {
    let mut sums = [None; 3];
    add_answer(&mut sums, &answer(10_000, 98.0, 0));
    add_answer(&mut sums, &answer(3, 2.0, 6));
    let [Some(newest), Some(older), None] = sums else { panic!("{sums:?}") };
    assert_eq!(newest.space, Some(DiskSpace { stored_bytes: 10, free_bytes: 3 }));
    assert_eq!((newest.cpu_cores, newest.fsync_ms), (Some(0.5), Some(98.0)));
    let (newest, older) = (newest.values, older.values);
    assert_eq!((newest[0], newest[GAUGES], older[0], older[GAUGES]), (14.0, 100.0, 7.0, 98.0));
    assert_eq!(quantile_ms(&newest, 0.99), Some(7.5));
    assert_eq!(quantile_ms(&Values::default(), 0.5), None);
}

#[test]
fn the_answer_of_an_older_release_has_no_disk_space() {
    let (mut sums, mut older) = ([None], answer(3, 2.0, 0));
    older.remove("space");
    add_answer(&mut sums, &older);
    assert_eq!(sums[0].map(|point| (point.values[GAUGES], point.space)), Some((2.0, None)));
}

#[test]
fn a_restart_leaves_a_gap_between_the_rates_of_two_processes() {
    let (first, second) = (History::default(), History::default());
    let saved = first.encode(run(&first, 10_000, 98.0, 0), 1_000_000);
    assert!(saved.len() < 200_000, "{} bytes", saved.len());
    second.restore(MonoTime::default(), 1_025_000, &saved).expect("its own format");
    let now = run(&second, 10, 2.0, 0);
    assert_eq!(reads(&second, now, STEP, 6), [Some(2.0), Some(2.0), None, None, Some(98.0), Some(98.0)]);
    let hours = reads(&second, now, Duration::from_mins(1), 175);
    assert!(hours[0] == Some(2.0) && hours[1..].iter().all(|rate| *rate == Some(98.0)), "{hours:?}");
}

#[test]
fn the_samples_of_format_1_are_restored_without_cpu_and_fsyncs() {
    let mut saved = [&[1][..], &0_i64.to_le_bytes()].concat();
    for (age_ms, reads) in [(0, 30.0), (10_000, 0.0)] {
        let mut words = [0; 27];
        (words[0], words[7]) = (age_ms, f64::to_bits(reads));
        saved.extend(words.into_iter().flat_map(u64::to_le_bytes));
    }
    let (history, now, mut sums) = (History::default(), MonoTime::default(), [None]);
    history.restore(now, 0, &saved).expect("a known format");
    add_answer(&mut sums, &history.answer(OWN, Periods::new(now, Duration::ZERO, STEP, 1)));
    assert_eq!(
        sums[0].map(|point| (point.values[GAUGES], point.cpu_cores, point.fsync_ms)),
        Some((3.0, None, None))
    );
}

#[test]
fn old_samples_and_other_formats_are_not_restored() {
    let history = History::default();
    let saved = history.encode(run(&history, 10, 1.0, 0), 0);
    let restored = |wall_ms: i64, saved: &[u8]| {
        let history = History::default();
        history.restore(MonoTime::default(), wall_ms, saved).map(|()| history.samples.lock().len())
    };
    assert_eq!((restored(0, &saved), restored(i64::MIN, &saved)), (Some(11), Some(11)));
    assert_eq!((restored(4 * 3_600_000, &saved), restored(i64::MAX, &saved)), (Some(0), Some(0)));
    assert_eq!(restored(0, &saved[..saved.len() - 1]), None);
    assert_eq!(restored(0, &[&[4], &saved[1..]].concat()), None);
}

#[test]
fn a_week_is_kept_over_a_restart_also_of_a_node_that_is_gone() {
    let (first, second) = (History::default(), History::default());
    let names = ["ash".to_owned(), "elm".to_owned()];
    collect(&first, &names, 0..6);
    let saved = first.encode(collect(&first, &names[..1], 6..9), 0);
    let now = MonoTime::default();
    second.restore(now, 0, &saved).expect("its own format");
    let days = |reads: [i64; 8]| reads.map(|reads| Some(reads).filter(|reads| *reads > 0));
    assert_eq!(daily_reads(&second, now, None), days([8, 7, 6, 10, 8, 6, 4, 0]));
    assert_eq!(daily_reads(&second, now, Some("elm")), days([0, 0, 0, 5, 4, 3, 2, 0]));
    assert_eq!(second.archived_nodes(now)[1].1[1], 3 * DAY);

    // What a node answers itself is not added again.
    let periods = Periods::new(now, 4 * DAY + DAY / 2, STEP, 1);
    let mut survey = Survey::default();
    let documents = vec![second.answer(OWN, periods)];
    assert_eq!(points_of(&documents)[0].map(|point| point.values[GAUGES].round()), Some(4.0));
    survey.answers.push(router::NodeAnswer { node: OWN, name: "ash".to_owned(), documents });
    assert_eq!(second.sums(periods, None, &survey)[0].map(|point| point.values[GAUGES].round()), Some(8.0));

    for length in (0..saved.len()).step_by(997) {
        assert_eq!(History::default().restore(now, 0, &saved[..length]), None);
    }
    second.compact(now + 5 * DAY);
    assert_eq!(second.archived_nodes(now).len(), 1);
}

#[test]
fn the_archive_has_what_a_killed_node_had_not_saved_but_hides_no_outage() {
    let (history, now) = (History::default(), MonoTime(STEP * 10));
    let point = |reads: f64| {
        let mut point = Point::default();
        point.values[GAUGES] = reads;
        point
    };
    let collected = Periods::new(now, Duration::ZERO, STEP * 2, 4);
    history.archive.lock().add(("ash", OWN), collected, vec![Some(point(1.0)); 4]);
    let own = [Some(point(2.0)), None, None, None, None, Some(point(2.0))];
    let documents = vec![encode_answer(own.into_iter())];
    let mut survey = Survey::default();
    survey.answers.push(router::NodeAnswer { node: OWN, name: "ash".to_owned(), documents });
    let sums = history.sums(Periods::new(now, Duration::ZERO, STEP, 6), None, &survey);
    let reads = Vec::from_iter(sums.iter().map(|sum| sum.map(|sum| sum.values[GAUGES])));
    assert_eq!(reads, [Some(2.0), None, Some(1.0), Some(1.0), Some(1.0), Some(2.0)]);
}

#[test]
fn many_nodes_keep_their_week_within_the_budget() {
    let history = History::default();
    let names = Vec::from_iter((0..20).map(|number| format!("n{number}")));
    let now = collect(&history, &names, 0..8);
    assert_eq!(daily_reads(&history, now, Some("n7"))[..7], [7, 6, 5, 4, 3, 2, 1].map(Some));
    assert!(history.encode(now, 0).len() < 1_200_000);
    for number in 0..2 * NODES_MAX as u32 {
        history.archive((&format!("new{number}"), NodeId(number)), Periods::since(now, now + STEP), &[]);
    }
    history.compact(now + STEP);
    assert_eq!(history.archive.lock().0.len(), NODES_MAX);
}

#[test]
fn a_new_node_fetches_the_past_of_another_one_in_few_requests() {
    let (old, new) = (History::default(), History::default());
    let then = collect(&old, &["ash".to_owned()], 0..8);
    let now = MonoTime(STEP);
    let (latest, mut requests) = (Periods::since(MonoTime::default(), now), 0);
    while let Some(periods) = new.missing_before("ash", latest) {
        let router::ClientRequest::ListHistory { age_ms, step_ms, points } = periods.request(now) else {
            panic!()
        };
        let [age, step] = [age_ms, step_ms].map(|ms| Duration::from_millis(ms.into()));
        new.archive(("ash", OWN), periods, &[old.answer(OWN, Periods::new(then, age, step, points))]);
        requests += 1;
        assert!(requests <= 4);
    }
    assert_eq!(daily_reads(&new, now, None)[..7], [7, 6, 5, 4, 3, 2, 1].map(Some));
}
