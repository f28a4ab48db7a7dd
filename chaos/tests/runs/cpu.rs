//! Shares the machine among the runs of this test binary.
//!
//! One cluster with TLS, or under link or disk faults, saturates two cores. Beside another it does so little that its
//! run has to be repeated, which takes longer than taking turns.
//!
//! Tests start in name order, so a shared run overlaps with another only if their names are adjacent.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static CPU: RwLock<()> = RwLock::new(());

/// A test must hold at most one at a time.
#[allow(dead_code, reason = "the guards are only held")]
pub enum Permit {
    Shared(RwLockReadGuard<'static, ()>),
    Exclusive(RwLockWriteGuard<'static, ()>),
}

impl Permit {
    /// Exclusive for a run with `--tls` or a plan that breaks links or disks.
    pub fn for_run(arguments: &[&str]) -> Permit {
        let is_heavy = arguments.iter().any(|argument| {
            matches!(*argument, "--tls" | "gray" | "partitions" | "everything" | "disks" | "mishaps")
        });
        match is_heavy {
            true => Permit::Exclusive(CPU.write().unwrap_or_else(PoisonError::into_inner)),
            false => Permit::Shared(CPU.read().unwrap_or_else(PoisonError::into_inner)),
        }
    }
}
