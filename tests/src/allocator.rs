//! Measures the heap usage of a program whose global allocator is [`Counted`], and can interrupt a thread at an
//! allocation.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
    static INTERRUPTION: Cell<(usize, fn())> = const { Cell::new((0, || {})) };
}

/// Calls `hook` during this thread's `nth` allocation from now, to simulate preemption there. Zero cancels the call.
pub fn interrupt_at(nth: usize, hook: fn()) {
    INTERRUPTION.set((allocations() + nth, hook));
}

/// Returns how many times this thread has allocated or reallocated memory.
pub fn allocations() -> usize {
    ALLOCATIONS.get()
}

/// Returns the number of bytes currently allocated.
pub fn live_bytes() -> usize {
    LIVE_BYTES.load(Ordering::Relaxed)
}

/// Returns the most bytes that were allocated at once since the last call.
pub fn take_peak_bytes() -> usize {
    PEAK_BYTES.swap(0, Ordering::Relaxed)
}

/// Wraps the system allocator to count allocations and bytes in use, which it does not report itself.
#[derive(Debug)]
pub struct Counted;

// SAFETY: the system's allocator fulfils the contract, and the counter does not touch any block. `realloc` and
// `alloc_zeroed` are the default methods, which call these two.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counted {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`, which is all that `System` requires.
        let block = unsafe { System.alloc(layout) };
        if !block.is_null() {
            ALLOCATIONS.set(ALLOCATIONS.get() + 1);
            let before = LIVE_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
            PEAK_BYTES.fetch_max(before + layout.size(), Ordering::Relaxed);
            let (at, hook) = INTERRUPTION.get();
            if at == allocations() {
                hook();
            }
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller guarantees that `alloc`, and therefore `System`, returned this block for this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
