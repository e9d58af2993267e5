//! The latencies and timeouts that begin an overload, and those that do not.

use tokio::time::{Instant, sleep};

use super::process::SECOND;
use crate::lease::throttle::overload::Detector;

/// Each second brings a reply with the next of the `latencies`, in seconds.
async fn reply(detector: &mut Detector, latencies: &[u32], has_written: bool) {
    for &latency in latencies {
        sleep(SECOND).await;
        let sent = Instant::now() - SECOND * latency;
        detector.answered(sent, sent, SECOND * 15, has_written);
    }
}

fn time_out(detector: &mut Detector) {
    detector.ended(Instant::now() - SECOND * 8, true);
}

/// Whether an overload begins if a call times out this many seconds after the replies.
async fn is_overload(latencies: &[u32], has_written: bool, silence: u32) -> bool {
    let mut detector = Detector::default();
    reply(&mut detector, latencies, has_written).await;
    sleep(SECOND * silence).await;
    time_out(&mut detector);
    detector.is_overloaded()
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_grows_until_no_reply_comes_is_an_overload() {
    for has_written in [true, false] {
        for silence in [7, 19] {
            let is_overload = is_overload(&[1, 2, 3, 4, 5, 6, 7], has_written, silence).await;
            assert!(is_overload, "{has_written} {silence}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn quick_renewals_that_queue_in_the_window_are_an_overload() {
    for (waited, is_overload) in [(SECOND / 2, false), (SECOND * 2, true)] {
        let mut detector = Detector::default();
        for _ in 0..12 {
            sleep(SECOND).await;
            let sent = Instant::now() - SECOND;
            detector.answered(sent - waited, sent, SECOND * 15, true);
        }
        time_out(&mut detector);
        assert_eq!(detector.is_overloaded(), is_overload, "{waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_spike_is_no_overload_whether_the_server_was_quick_or_slow() {
    for usual in [0, 3] {
        let latencies = [&[usual; 10][..], &[7; 3]].concat();
        assert!(!is_overload(&latencies, true, 10).await, "{usual}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_overtake_the_queue_do_not_hide_an_overload() {
    assert!(is_overload(&[5, 6, 6, 7, 4, 4, 4, 4, 7, 7], true, 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_no_overload_if_the_delay_is_over_or_long_ago() {
    assert!(!is_overload(&[5, 6, 6, 7, 0, 0, 0, 0], true, 10).await);
    assert!(!is_overload(&[5, 6, 6, 7], true, 3600).await);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_no_overload_if_some_writes_have_long_been_late() {
    let latencies = [[4, 4, 4, 4, 5, 6]; 5].concat();
    for start in 0..6 {
        assert!(!is_overload(&latencies[start..], true, 10).await, "{start}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_quick_write_shows_that_late_ones_are_erratic_and_not_queued() {
    assert!(is_overload(&[6; 12], true, 0).await);
    assert!(!is_overload(&[6, 6, 6, 6, 6, 2, 6, 6, 6, 6, 6, 6], true, 0).await);
}

#[tokio::test(start_paused = true)]
async fn a_stall_between_slow_writes_is_no_overload() {
    let mut detector = Detector::default();
    reply(&mut detector, &[4], true).await;
    sleep(SECOND * 11).await;
    reply(&mut detector, &[7, 7], true).await;
    time_out(&mut detector);
    assert!(!detector.is_overloaded());
}

async fn write(detector: &mut Detector, ttl: u32, seconds: u32) {
    let sent = Instant::now();
    sleep(SECOND * seconds).await;
    detector.answered(sent, sent, SECOND * ttl, true);
}

#[tokio::test(start_paused = true)]
async fn a_rare_or_former_long_ttl_does_not_hide_an_overload() {
    let mut detector = Detector::default();
    for ttl in [[60; 300], [5; 300]].concat() {
        write(&mut detector, ttl, 0).await;
    }
    for ttl in [5, 5, 15, 5, 3600, 5, 5, 5] {
        write(&mut detector, ttl, 2).await;
    }
    time_out(&mut detector);
    assert!(detector.is_overloaded());
}

#[tokio::test(start_paused = true)]
async fn locks_with_a_short_ttl_do_not_prolong_an_overload() {
    let mut detector = Detector::default();
    for _ in 0..3 {
        write(&mut detector, 15, 6).await;
    }
    time_out(&mut detector);
    assert!(detector.is_overloaded());
    for ttl in [15, 15, 60, 10].repeat(5) {
        write(&mut detector, ttl, 4).await;
    }
    assert!(!detector.is_overloaded());
}

#[tokio::test(start_paused = true)]
async fn delays_without_congestion_stop_acquisitions_for_one_minute_and_limit_them_for_two() {
    let mut detector = Detector::default();
    reply(&mut detector, &[6; 11], true).await;
    time_out(&mut detector);
    // The queue drains, and grows again. That confirms the overload.
    reply(&mut detector, &[1, 1, 1, 1, 1, 1, 3], true).await;
    let mut limits = vec![];
    for _ in 0..3 {
        limits.push((0..32).find(|&in_flight| detector.holds_back(in_flight).is_some()));
        reply(&mut detector, &[[3, 1, 6]; 20].concat(), true).await;
    }
    assert_eq!(limits, [Some(0), Some(1), None]);
}
