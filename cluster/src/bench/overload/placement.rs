//! Where callers and cluster run. Callers of a real site have machines of their own: what asking costs them is not taken from
//! the cluster. On one machine that is so if each of the two has processors of its own.

use std::fmt;

use serde::Serialize;

use crate::cores::Cores;

/// Who has which processors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Each has its own.
    Apart { cluster: Cores, callers: Cores },
    /// All are everybody's.
    Shared,
}

/// The same, for a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "placement", rename_all = "snake_case")]
pub(crate) enum Placed {
    /// So many processors for each.
    Apart { cluster: usize, callers: usize },
    /// All are everybody's.
    Shared,
}

impl Placement {
    /// Half of the processors for each, if there are two at least and the system can do that.
    pub fn apart_if_possible() -> Self {
        match Cores::halves() {
            Some([cluster, callers]) => Placement::Apart { cluster, callers },
            None => Placement::Shared,
        }
    }

    /// Those of the cluster alone.
    pub fn cluster(&self) -> Option<&Cores> {
        match self {
            Placement::Apart { cluster, .. } => Some(cluster),
            Placement::Shared => None,
        }
    }

    /// Those of the callers alone.
    pub fn callers(&self) -> Option<&Cores> {
        match self {
            Placement::Apart { callers, .. } => Some(callers),
            Placement::Shared => None,
        }
    }

    /// For a report.
    pub fn placed(&self) -> Placed {
        match self {
            Placement::Apart { cluster, callers } => {
                Placed::Apart { cluster: cluster.count(), callers: callers.count() }
            }
            Placement::Shared => Placed::Shared,
        }
    }
}

impl fmt::Display for Placed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Placed::Apart { cluster, callers } => write!(
                f,
                "The cluster is pinned to {cluster} of this machine's CPUs, and the load generator to \
                 the other {callers}."
            ),
            Placed::Shared => write!(f, "The load generator and the cluster share this machine's CPUs."),
        }
    }
}
