//! When a replica whose disk is full or fails tries again to keep its log.

use std::time::Duration;

/// A disk that does not take the log, or did not a moment ago.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskTrouble {
    /// Failures in a row, each soon after the log was opened or while it was.
    failures: u32,
}

/// Before the first attempt: opening the log again mends most of what is wrong with it.
const FIRST_WAIT: Duration = Duration::from_millis(100);

/// Before all others. Somebody has to make room.
const WAIT: Duration = Duration::from_secs(30);

impl DiskTrouble {
    /// A log that was kept for so long is kept again. One that is full can often be opened, and fails at a later write.
    pub(super) const OVER_AFTER: Duration = Duration::from_secs(20);

    /// Whether the log cannot be kept, as far as is known.
    pub(super) fn lasts(self) -> bool {
        0 < self.failures
    }

    /// Records a failure, and returns the wait before the next attempt.
    pub(super) fn on_failure(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        if self.failures == 1 { FIRST_WAIT } else { WAIT }
    }

    pub(super) fn over(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_stays_full_is_tried_twice_a_minute() {
        let mut trouble = DiskTrouble::default();
        assert!(!trouble.lasts());
        assert_eq!([(); 3].map(|()| trouble.on_failure()), [FIRST_WAIT, WAIT, WAIT]);
        assert!(trouble.lasts());
        trouble.over();
        assert_eq!((trouble.lasts(), trouble.on_failure()), (false, FIRST_WAIT));
    }
}
