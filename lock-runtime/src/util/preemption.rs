//! Lets a test act at an exact point of an operation, as another thread could if this one were preempted there.

use std::cell::Cell;

struct Plan {
    points_to_skip: usize,
    action: Box<dyn FnOnce()>,
}

thread_local! {
    static PLAN: Cell<Option<Plan>> = const { Cell::new(None) };
}

/// Runs `action` at a later [`point`] on this thread.
pub(crate) fn plan(points_to_skip: usize, action: impl FnOnce() + 'static) {
    PLAN.set(Some(Plan {
        points_to_skip,
        action: Box::new(action),
    }));
}

/// Withdraws the planned action, and returns whether it was still pending.
pub(crate) fn cancel() -> bool {
    PLAN.take().is_some()
}

pub(crate) fn point() {
    let Some(mut plan) = PLAN.take() else {
        return;
    };
    if plan.points_to_skip == 0 {
        (plan.action)();
    } else {
        plan.points_to_skip -= 1;
        PLAN.set(Some(plan));
    }
}
