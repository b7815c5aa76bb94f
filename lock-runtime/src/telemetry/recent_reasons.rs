//! Rate-limits the log lines about a node, which can fail and recover many times a second for different reasons. Each
//! reason is logged at most once a minute. For connection problems, the limit resets once the node has been available
//! for a while.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of lines per minute, which is needed because every failure could have a different reason.
const MAX_LINES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct RecentReasons(Vec<(Arc<str>, Instant)>);

impl RecentReasons {
    /// Returns whether `reason` should be logged now, and if so, records it as logged.
    #[must_use]
    pub(crate) fn admit(&mut self, reason: &str) -> bool {
        let now = Instant::now();
        self.0
            .retain(|(_, logged)| now.saturating_duration_since(*logged) < REPEAT_INTERVAL);
        if self.0.len() >= MAX_LINES || self.0.iter().any(|(logged, _)| **logged == *reason) {
            return false;
        }
        self.0.push((reason.into(), now));
        true
    }

    /// Forgets all reasons, so that each can be logged again. Called when a long-lived connection ends.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_reason_is_logged_once_a_minute() {
        let mut reasons = RecentReasons::default();
        let mut lines = 0;
        for _ in 0..1_200 {
            lines += usize::from(reasons.admit("refused"));
            lines += usize::from(reasons.admit("silent"));
            advance(Duration::from_millis(100)).await;
        }
        assert_eq!(lines, 4, "two minutes");
        assert!(reasons.admit("something else"));
        reasons.clear();
        assert!(reasons.admit("refused") && !reasons.admit("refused"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_different_reasons_is_limited() {
        let mut reasons = RecentReasons::default();
        let lines = (0..1000).filter(|number| reasons.admit(&format!("error {number}")));
        assert_eq!(lines.count(), MAX_LINES);
        advance(REPEAT_INTERVAL).await;
        assert!(reasons.admit("error 1"));
        assert_eq!(reasons.0.len(), 1);
    }
}
