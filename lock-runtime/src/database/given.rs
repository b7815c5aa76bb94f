//! Finds the pool in the attribute's `database`, which may be a type that dereferences to one in up to five steps.
//!
//! The attribute calls `(&&&&&&&Given(value)).__lock_pool()`, and Rust takes the first implementation that fits. Rust's own
//! dereferencing would also find the pool, but its error for a wrong type would not name the missing feature.

use std::ops::Deref;

use super::Database;

/// The value of `database`.
#[derive(Debug)]
pub struct Given<'a, T>(pub &'a T);

/// One way to reach the pool.
pub trait AsDatabase<'a, D> {
    /// Returns the pool.
    fn __lock_pool(&self) -> &'a D;
}

macro_rules! way {
    ($given:ty, $($bounds:tt)+) => {
        impl<'a, T, D: Database> AsDatabase<'a, D> for $given where $($bounds)+ {
            fn __lock_pool(&self) -> &'a D {
                self.0
            }
        }
    };
}

impl<'a, D: Database> AsDatabase<'a, D> for &&&&&&Given<'a, D> {
    fn __lock_pool(&self) -> &'a D {
        self.0
    }
}

way!(&&&&&Given<'a, T>, T: Deref<Target = D>);
way!(&&&&Given<'a, T>, T: Deref<Target: Deref<Target = D>>);
way!(&&&Given<'a, T>, T: Deref<Target: Deref<Target: Deref<Target = D>>>);
way!(&&Given<'a, T>, T: Deref<Target: Deref<Target: Deref<Target: Deref<Target = D>>>>);
way!(&Given<'a, T>, T: Deref<Target: Deref<Target: Deref<Target: Deref<Target: Deref<Target = D>>>>>);

/// There is no pool. The compiler reports that where the value is used.
impl<'a, T> AsDatabase<'a, T> for Given<'a, T> {
    fn __lock_pool(&self) -> &'a T {
        self.0
    }
}
