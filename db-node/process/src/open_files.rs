//! How many files a process may have open at a time. Each connection is one. What a system allows at first is often far less
//! than what it allows to whoever asks.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the limit as far as the system lets this process. Without that, all goes on with fewer.
pub fn raise_open_files() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(allowed, most)| {
        if allowed < most { setrlimit(Resource::RLIMIT_NOFILE, most, most) } else { Ok(()) }
    });
    if let Err(error) = raised {
        tracing::warn!(%error, "can't raise the limit of open files");
    }
}

/// How many connections to accept at a time, when so many are wanted: fewer if the limit of open files asks for it.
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

/// A quarter is for all else: data, and the connections to other processes.
fn connections_within(open_files: u64) -> usize {
    usize::try_from(open_files - open_files / 4).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_and_connections_are_kept_within_it() {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most.min(400), most).unwrap();
        assert_eq!(connections_possible(8_192), 300);
        assert_eq!(connections_possible(200), 200);
        raise_open_files();
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (most, most));
        assert!(connections_within(u64::MAX) > 8_192, "a system without a limit");
    }
}
