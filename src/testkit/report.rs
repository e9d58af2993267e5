//! The result of a run.

use std::fmt;

/// How a case ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The service follows the rule.
    Passed,
    /// The service breaks the rule. The text says what happened.
    Failed(String),
    /// The case could not be run. The text says why.
    Skipped(&'static str),
}

/// One case and its result.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CaseResult {
    /// The rule, as a sentence with underscores.
    pub name: &'static str,
    /// The contract that the rule comes from: `FlowWarden`, `Flamingock` or `Leasewarden`.
    pub origin: &'static str,
    /// How it ended.
    pub verdict: Verdict,
}

/// The results of all cases. Print it to read them, failures first.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[must_use = "call `assert_passed`, or nothing is tested"]
pub struct Report {
    /// One for each case.
    pub results: Vec<CaseResult>,
}

impl Report {
    /// Fails your test if a case failed, or if none passed.
    ///
    /// # Panics
    /// In these cases. The message has the whole report.
    pub fn assert_passed(&self) {
        let passed = self.has(|verdict| *verdict == Verdict::Passed);
        let failed = self.has(|verdict| matches!(verdict, Verdict::Failed(_)));
        assert!(passed && !failed, "the lock service breaks the contract\n{self}");
    }

    /// Like [`assert_passed`](Self::assert_passed), but also fails if a case was skipped.
    ///
    /// # Panics
    /// In these cases. The message has the whole report.
    pub fn assert_all_passed(&self) {
        self.assert_passed();
        let skipped = self.has(|verdict| matches!(verdict, Verdict::Skipped(_)));
        assert!(!skipped, "cases were skipped\n{self}");
    }

    fn has(&self, is_wanted: impl Fn(&Verdict) -> bool) -> bool {
        self.results.iter().any(|result| is_wanted(&result.verdict))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut failed, mut others) = (Vec::new(), Vec::new());
        for CaseResult {
            name,
            origin,
            verdict,
        } in &self.results
        {
            match verdict {
                Verdict::Failed(why) => failed.push(format!("  FAILED  {name} ({origin})\n          {why}")),
                Verdict::Skipped(why) => others.push(format!("  skipped {name}: {why}")),
                Verdict::Passed => others.push(format!("  passed  {name}")),
            }
        }
        writeln!(f, "{} of {} cases failed", failed.len(), self.results.len())?;
        failed
            .iter()
            .chain(&others)
            .try_for_each(|line| writeln!(f, "{line}"))
    }
}
