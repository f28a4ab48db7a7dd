//! The limit on file descriptors, which bounds connections. The soft limit is often far below the hard one.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit. A failure is only logged.
pub fn raise_open_files() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        if soft < hard { setrlimit(Resource::RLIMIT_NOFILE, hard, hard) } else { Ok(()) }
    });
    if let Err(error) = raised {
        tracing::warn!(%error, "can't raise the limit of open files");
    }
}

/// Caps a connection limit to what the limit on open files allows.
pub fn connections_possible(wanted: usize) -> usize {
    let Ok((open_files, _)) = getrlimit(Resource::RLIMIT_NOFILE) else { return wanted };
    let possible = wanted.min(connections_within(open_files));
    if possible < wanted {
        tracing::warn!(
            wanted,
            possible,
            open_files,
            "connection limit reduced: raise the hard limit of open files (ulimit -Hn)"
        );
    }
    possible
}

/// Reserves a quarter for data files and outgoing connections.
fn connections_within(open_files: u64) -> usize {
    usize::try_from(open_files - open_files / 4).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_and_connections_are_kept_within_it() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, hard.min(400), hard).unwrap();
        assert_eq!(connections_possible(8_192), 300);
        assert_eq!(connections_possible(200), 200);
        raise_open_files();
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (hard, hard));
        assert!(connections_within(u64::MAX) > 8_192, "a system without a limit");
    }
}
