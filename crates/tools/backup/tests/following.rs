//! What `create --follow` does over minutes and weeks: checks, scrubs, retention and outages.

use std::sync::Arc;
use std::time::Duration;

use backup::create::{Options, Summary, create};
use backup::list::{Listing, list};
use backup::source::Report;
use backup::{Error, Repository, Result, Surroundings};
use base::clock_filter::DAY_MS;
use futures::FutureExt;
use futures::future::pending;
use job::{Progress, Selection};
use tokio::time::Instant;

use crate::model::Model;

const SEGMENT: &str = "log/000000000020";

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn run_once(model: &Arc<Model>, is_full: bool) -> Result<Summary> {
    let options = Options { is_full, ..Options::default() };
    create(&model.location(false), &**model, options, &Progress::default(), pending().boxed()).await
}

/// Follows until `events` has ended.
async fn follow(
    model: &Arc<Model>,
    keep: Option<Duration>,
    events: impl Future<Output = ()> + Send,
) -> Result<Summary> {
    let options = Options { follows: true, keep, ..Options::default() };
    create(&model.location(true), &**model, options, &Progress::default(), events.boxed()).await
}

async fn listing(model: &Arc<Model>) -> Listing {
    list(&Repository::open(&model.location(false)).await.expect("opens"), &Selection::default())
        .await
        .expect("listed")
}

/// The number of problems.
async fn verify(model: &Arc<Model>) -> usize {
    let repository = Repository::open(&model.location(false)).await.expect("opens");
    backup::verify::verify(&repository, &std::env::temp_dir(), &Progress::default())
        .await
        .expect("read")
        .problems
        .len()
}

fn last_report(model: &Model) -> Report {
    model.reports.lock().last().cloned().expect("it has reported")
}

fn is_current(model: &Model) -> bool {
    last_report(model)
        .restorable
        .is_some_and(|time| model.wall_ms() - *model.ahead_ms.lock() - time.millis() < 10_000)
}

fn has_generation(model: &Model, number: u64) -> bool {
    model.files.0.lock().keys().any(|name| name.starts_with(&format!("bases/{number:012}")))
}

fn change(model: &Model, name: &str, edit: impl Fn(&mut Vec<u8>)) {
    let mut files = model.files.0.lock();
    let mut bytes = files[name].to_vec();
    edit(&mut bytes);
    files.insert(name.to_owned(), bytes.into());
}

#[tokio::test(start_paused = true)]
async fn lost_and_short_files_are_reported_within_a_minute_and_begin_a_generation() {
    for lost in [Some("bases/"), Some(SEGMENT), Some(""), None] {
        let model = Model::new();
        let events = async {
            pass(70).await;
            assert!(last_report(&model).damage.is_none() && !has_generation(&model, 2));
            match lost {
                Some(prefix) => model.files.0.lock().retain(|name, _| !name.starts_with(prefix)),
                None => change(&model, SEGMENT, |bytes| bytes.truncate(bytes.len() - 1)),
            }
            pass(60).await;
            assert!(last_report(&model).damage.is_some() && is_current(&model), "{lost:?}");
            pass(130).await;
        };
        assert!(!follow(&model, None, events).await.expect("goes on").damage.is_empty());
        assert!(has_generation(&model, 2) && !has_generation(&model, 3));
        let gaps = Vec::from_iter(listing(&model).await.spans.into_iter().map(|span| span.gap.is_some()));
        assert_eq!(
            gaps,
            if lost.unwrap_or(SEGMENT) == SEGMENT { &[false, true, false][..] } else { &[true, false] }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn files_that_come_back_end_the_alert_however_many_they_are() {
    let model = Model::new();
    follow(&model, None, pass(2_100)).await.expect("stopped");
    let log = Vec::from_iter(model.files.0.lock().extract_if(.., |name, _| name.starts_with("log/")));
    assert!(log.len() > 2_000 && !listing(&model).await.problems.is_empty());
    assert!(run_once(&model, false).await.expect("copied again").documents > 0);
    assert_eq!(run_once(&model, false).await.expect("continued").damage, [""; 0]);
    model.files.0.lock().extend(log);
    assert_eq!(run_once(&model, false).await.expect("continued").documents, 0);
    assert_eq!((last_report(&model).damage, listing(&model).await.spans.len()), (None, 1));
}

#[tokio::test(start_paused = true)]
async fn a_changed_file_is_found_by_the_weekly_scrub_or_by_verify() {
    // After 300 segments, a manifest has them.
    for (is_scrubbed, seconds) in [(true, 130), (false, 130), (false, 300)] {
        let model = Model::new();
        let events = async {
            pass(70).await;
            let verified_ms = last_report(&model).verified_ms.expect("the first copy was read back");
            change(&model, SEGMENT, |bytes| bytes[40] ^= 1);
            *model.ahead_ms.lock() = 6 * DAY_MS;
            pass(seconds).await;
            assert_eq!(
                (last_report(&model).damage, last_report(&model).verified_ms),
                (None, Some(verified_ms))
            );
            match is_scrubbed {
                true => *model.ahead_ms.lock() = 7 * DAY_MS,
                false => assert_eq!(verify(&model).await, 1),
            }
            pass(80).await;
            let report = last_report(&model);
            assert!(
                report.damage.as_ref().is_some_and(|(_, what)| what.contains(SEGMENT)),
                "{is_scrubbed} {report:?}"
            );
            assert_eq!(report.verified_ms > Some(verified_ms), is_scrubbed || seconds == 300);
            assert!(has_generation(&model, 2) && is_current(&model));
        };
        follow(&model, None, events).await.expect("goes on");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retention_keeps_its_moments_and_bounds_the_files() {
    let model = Model::new();
    let events = async {
        pass(110).await;
        for _ in 0..6 {
            pass(97).await;
            let Listing { spans, problems, .. } = listing(&model).await;
            assert_eq!((spans.len(), problems.len()), (1, 0));
            assert!((100_000..280_000).contains(&(model.wall_ms() - spans[0].from_ms)));
            assert!(model.files.0.lock().len() < 300);
        }
    };
    assert!(follow(&model, Some(Duration::from_secs(100)), events).await.expect("stopped").damage.is_empty());
    assert_eq!(verify(&model).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_copy_is_made_beside_a_writer_also_if_that_ends() {
    for seconds in [60, 34] {
        let model = Model::new();
        let (followed, full) =
            tokio::join!(follow(&model, None, pass(seconds)), pass(30).then(|()| run_once(&model, true)));
        assert!(followed.is_ok() && full.expect("copied").documents >= 30);
        assert!(has_generation(&model, 2) && !has_generation(&model, 3));
        assert_eq!(verify(&model).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_follows_outlasts_any_outage_and_can_still_be_stopped() {
    let model = Model::new();
    let events = async {
        for failure in [Error::Outage("503".to_owned()), Error::Storage("no space".to_owned())] {
            pass(20).await;
            *model.failure.lock() = Some(failure);
            pass(900).await;
            assert!(!is_current(&model));
            *model.failure.lock() = None;
            pass(20).await;
            assert!(is_current(&model));
        }
        *model.failure.lock() = Some(Error::Outage("503".to_owned()));
    };
    assert!(follow(&model, None, events).await.is_err_and(|error| error.to_string().contains("was stopped")));
    *model.failure.lock() = None;
    assert_eq!((listing(&model).await.spans.len(), verify(&model).await), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_single_run_outlasts_two_minutes_and_no_more() {
    for seconds in [120, 400] {
        let (model, began) = (Model::new(), Instant::now());
        let outage = async {
            pass(1).await;
            *model.failure.lock() = Some(Error::Outage("503".to_owned()));
            pass(seconds).await;
            *model.failure.lock() = None;
        };
        let ((has_succeeded, taken), ()) =
            tokio::join!(run_once(&model, false).map(|done| (done.is_ok(), began.elapsed())), outage);
        assert_eq!((has_succeeded, taken.as_secs() / 20), (seconds == 120, 6));
    }
}
