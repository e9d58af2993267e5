//! The methods for work that returns a `Result`. An error counts as a failure of the work, as a panic does.

use std::{fmt::Display, mem::DropGuard, thread::panicking};

use super::{
    coordinator::{CoordinatorError, DeploymentMode, LeaderElectionCoordinator},
    leadership::Leadership,
    validity::LeadershipLost,
};
use crate::support::{log::log, telemetry::ELECTION};

impl LeaderElectionCoordinator {
    /// Like [`register`](Self::register), for work that returns a `Result`. An error is logged, and the stream shows as `Failing`, unless
    /// the work was asked to stop.
    ///
    /// The error may have secrets in it, so the lock says only `returned an error`. To show a cause there, call [`Leadership::fail`] first.
    ///
    /// # Errors
    /// As for [`register`](Self::register).
    pub fn register_fallible<F, E>(
        &self,
        stream: impl AsRef<str>,
        mode: DeploymentMode,
        work: impl Fn(Leadership) -> F + Send + Sync + 'static,
    ) -> Result<(), CoordinatorError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        self.register(stream, mode, move |leadership| {
            let work = work(leadership.clone());
            async move {
                if let Err(error) = work.await {
                    // With `#`, anyhow and eyre add the causes.
                    let error = format!("{error:#}");
                    log!(error, target: ELECTION, %stream = leadership.stream(), error, "the work for {stream} returned an error");
                    leadership.returned_error();
                }
            }
        })
    }
}

impl Leadership {
    /// [Runs](Self::run) `work`, and then [releases](Self::release) the lock, however the work has ended. If it returns an error, the
    /// stream shows as `Failing`, unless the work was asked to stop. Use this for a job or a plain lock. If you instead only drop the
    /// leadership, a job does not count as finished, and an exit waits only a second for the release.
    ///
    /// The error may have secrets in it, so the lock says only `returned an error`. To show a cause there, call [`fail`](Self::fail) first.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use leasewarden::{LeaderElector, Leadership, LockError, lock::InMemoryLockService};
    /// async fn work(leadership: Leadership) -> std::io::Result<()> {
    ///     println!("sending the report, {:?}", leadership.token());
    ///     Ok(())
    /// }
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = InMemoryLockService::new();
    /// let elector = LeaderElector::new(locks).min_hold(Duration::from_mins(30));
    /// match elector.try_lead("report").await {
    ///     Ok(leadership) => leadership.run_and_release(work).await??, // an error shows as Failing
    ///     Err(LockError::Held { holder, .. }) => println!("skipped: {holder} has the lock"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`LeadershipLost`] if leadership was lost before `work` was done.
    ///
    /// # Cancellation
    /// If you drop the future, `work` is dropped too, and the release begins. A job then counts as failed.
    pub async fn run_and_release<F, T, E>(
        self,
        work: impl FnOnce(Self) -> F,
    ) -> Result<Result<T, E>, LeadershipLost>
    where
        F: Future<Output = Result<T, E>>,
    {
        // A panic is a more exact cause than a cancellation.
        let cancelled = DropGuard::new(self.work(), |work| work.facts().was_cancelled |= !panicking());
        let result = self.run(async { work(self.clone()).await }).await;
        DropGuard::dismiss(cancelled);
        if matches!(result, Ok(Err(_))) {
            self.returned_error();
        }
        self.release().await;
        result
    }

    fn returned_error(&self) {
        // Ignore an error after a stop request. Cancelled work often ends with one, and a rolling update must not count as a failure.
        if !self.is_stop_requested() {
            // Prefer the more specific cause that a change stream follower may have recorded with `suspect_failure`.
            self.fail(self.work().suspected(self.now()).unwrap_or("returned an error"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::{
        election::simulation::{Store, secs},
        lock::Outcome::{self, Failed, Finished, Stopped},
    };

    type Case = (&'static str, Outcome, Option<&'static str>);

    async fn work(leadership: Leadership, manner: &str) -> Result<(), &'static str> {
        match manner {
            "succeeds" => return Ok(()),
            "names a cause" => leadership.fail("the disk is full"),
            "follows" => leadership.suspect_failure("history lost"),
            "is cancelled" => leadership.stop_token().cancelled().await,
            _ => {}
        }
        Err("postgres://user:secret@db")
    }

    const FAILURES: [Case; 3] = [
        ("follows", Failed, Some("history lost")),
        ("fails", Failed, Some("returned an error")),
        ("names a cause", Failed, Some("the disk is full")),
    ];

    #[tokio::test(start_paused = true)]
    async fn work_is_not_called_after_a_loss() {
        let store = Store::new();
        let leadership = store.elector(15).lead("export").await.unwrap();
        store
            .locks(leadership.stream())
            .take_over(leadership.stream(), "other");
        leadership.lost().await;
        let eager = |_| -> std::future::Ready<Result<(), ()>> { panic!("the work has started") };
        assert!(leadership.run_and_release(eager).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_of_a_job_is_a_failure_without_its_text() {
        for (manner, outcome, cause) in FAILURES.into_iter().chain([("succeeds", Finished, None)]) {
            let store = Store::new();
            let leadership = store.elector(15).try_lead("export").await.unwrap();
            let result = leadership.run_and_release(|job| work(job, manner)).await;
            assert_eq!(result.unwrap().is_ok(), outcome == Finished);
            assert_eq!(store.end(), (Some(outcome), cause.map(str::to_owned)), "{manner}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_is_dropped_has_not_finished_and_one_that_is_cancelled_has_failed() {
        let store = Store::new();
        drop(store.elector(15).try_lead("export").await.unwrap());
        sleep(secs(0.1)).await;
        assert_eq!(store.end(), (Some(Stopped), None));

        for (is_job, end) in [
            (true, (Some(Failed), Some("cancelled before its end".to_owned()))),
            (false, (None, None)),
        ] {
            let elector = store.elector(15);
            let leadership = if is_job {
                elector.try_lead("export").await
            } else {
                elector.lead("export").await
            };
            let run = leadership
                .unwrap()
                .run_and_release(|job| work(job, "is cancelled"));
            assert!(tokio::time::timeout(secs(1.0), run).await.is_err());
            sleep(secs(0.1)).await;
            assert_eq!(store.end(), end);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_of_a_service_is_a_failure_unless_it_was_asked_to_stop() {
        for (manner, outcome, cause) in FAILURES.into_iter().chain([("is cancelled", Stopped, None)]) {
            let store = Store::new();
            let coordinator = LeaderElectionCoordinator::new(store.elector(15));
            coordinator
                .register_fallible("orders", DeploymentMode::SingleLeader, move |l| work(l, manner))
                .unwrap();
            coordinator.start_all().unwrap();
            sleep(secs(0.1)).await;
            coordinator.shutdown(Duration::from_secs(25)).await.unwrap();
            assert_eq!(store.end(), (Some(outcome), cause.map(str::to_owned)), "{manner}");
        }
    }
}
