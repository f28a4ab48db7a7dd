//! Injects bugs and machine faults, for tests that show that the chaos checkers detect them.
//!
//! Without the feature `armed` every function is a constant no-op that the compiler removes. With it, a
//! release build does not compile. So no deployed program can be sabotaged, whatever its environment.
//!
//! An armed process reads the guarantee to violate from `AGORA_SABOTAGE`. It polls machine faults from the
//! file `sabotage/NAME`, next to its cluster file or up to two directories above, so a clock can jump while
//! the process runs.

#[cfg(all(feature = "armed", not(debug_assertions)))]
compile_error!("a release build must not be armed: leave out the feature `sabotage`");

#[cfg(feature = "armed")]
mod armed;

use std::io;

/// Whether processes of this build can be sabotaged.
pub const ARMED: bool = cfg!(feature = "armed");

/// A guarantee to violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Product nodes answer queries from possibly stale state: `stale-reads`.
    FreshReads,
    /// The same for customer nodes: `stale-customer-reads`.
    FreshCustomerReads,
    /// Writes are acknowledged without an fsync: `no-fsync`.
    Durability,
    /// A repeated command takes effect again: `no-dedup`.
    OnceOnly,
    /// A failed purchase does not release its units: `no-release`.
    UnitsComeBack,
    /// A customer node claims a new epoch before it has the epoch's initial log: `half-epochs`.
    WholeEpochs,
}

#[cfg(feature = "armed")]
impl Guarantee {
    /// The value of `AGORA_SABOTAGE` that selects it.
    #[must_use]
    pub(crate) fn breach(self) -> &'static str {
        match self {
            Guarantee::FreshReads => "stale-reads",
            Guarantee::FreshCustomerReads => "stale-customer-reads",
            Guarantee::Durability => "no-fsync",
            Guarantee::OnceOnly => "no-dedup",
            Guarantee::UnitsComeBack => "no-release",
            Guarantee::WholeEpochs => "half-epochs",
        }
    }
}

/// Whether this process should violate the guarantee.
#[must_use]
#[inline]
pub fn breaks(guarantee: Guarantee) -> bool {
    #[cfg(feature = "armed")]
    return armed::breaks(guarantee);
    #[cfg(not(feature = "armed"))]
    {
        let _ = guarantee;
        false
    }
}

/// Whether a WAL in files skips the fdatasync of its commits: `fake-fsync`. Unlike [`Guarantee::Durability`] it
/// simulates no loss, so only a real loss of the page cache shows it.
#[must_use]
#[inline]
pub fn fakes_fsync() -> bool {
    #[cfg(feature = "armed")]
    return armed::fakes_fsync();
    #[cfg(not(feature = "armed"))]
    false
}

/// Whether any group passes for the shop's: `ignore-shop-identity`. A sabotaged fsync implies it. Otherwise a store
/// that lost writes would refuse to serve, and the checkers would have nothing to find.
#[must_use]
#[inline]
pub fn ignores_shop_identity() -> bool {
    #[cfg(feature = "armed")]
    return armed::ignores_shop_identity();
    #[cfg(not(feature = "armed"))]
    false
}

/// Whether a read of a seller's feed passes over every fifth event: `skip-events`.
#[must_use]
#[inline]
pub fn skips_events() -> bool {
    #[cfg(feature = "armed")]
    return armed::skips_events();
    #[cfg(not(feature = "armed"))]
    false
}

/// Whether a damaged node sets its data aside without asking its group: `skip-repair-grant`.
#[must_use]
#[inline]
pub fn skips_repair_grant() -> bool {
    #[cfg(feature = "armed")]
    return armed::skips_repair_grant();
    #[cfg(not(feature = "armed"))]
    false
}

/// Whether this node rejects every command while it looks healthy: `refuse_writes=yes` in its file.
#[must_use]
#[inline]
pub fn refuses_writes() -> bool {
    #[cfg(feature = "armed")]
    return armed::machine().refuse_writes;
    #[cfg(not(feature = "armed"))]
    false
}

/// Applies the injected clock offset to a Unix time in milliseconds.
#[must_use]
#[inline]
pub fn clock_ms(true_ms: u64) -> u64 {
    #[cfg(feature = "armed")]
    return true_ms.saturating_add_signed(armed::machine().clock_ms);
    #[cfg(not(feature = "armed"))]
    true_ms
}

/// The failpoint before a write.
///
/// # Errors
/// A full disk is injected.
#[inline]
pub fn room() -> io::Result<()> {
    #[cfg(feature = "armed")]
    return armed::room();
    #[cfg(not(feature = "armed"))]
    Ok(())
}

/// The failpoint before a sync. Sleeps for the injected latency.
///
/// # Errors
/// A full disk is injected.
#[inline]
pub fn sync() -> io::Result<()> {
    #[cfg(feature = "armed")]
    return armed::sync();
    #[cfg(not(feature = "armed"))]
    Ok(())
}

/// The failpoint before a read of the history store. Sleeps for the injected latency.
#[inline]
pub fn history_read() {
    #[cfg(feature = "armed")]
    std::thread::sleep(std::time::Duration::from_millis(armed::machine().history_read_ms));
}
