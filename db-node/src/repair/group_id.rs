//! Keeps the group's id in a file of its own, so that a node which can't load its stores can still say whose data it has.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use agora_storage::GROUP_ID;

use super::Repairer;

const POLL: Duration = Duration::from_millis(100);

/// 0 if the file is missing or unreadable. Blocks.
pub(super) fn read(directory: &Path) -> u64 {
    let text = fs::read_to_string(directory.join(GROUP_ID));
    text.ok().and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0)
}

fn write(directory: &Path, id: u64) -> io::Result<()> {
    let mut file = File::create(directory.join(GROUP_ID))?;
    writeln!(file, "{id:016x}")?;
    file.sync_all()
}

impl Repairer {
    /// Writes the file once the node is ready, unless it is right already.
    pub(super) async fn store_group_id(&self) {
        let id = loop {
            match self.group.members().group {
                id if id == self.stored_group_id && id != 0 || !self.run.may_repair() => return,
                id if id != 0 && self.group.status().not_ready_because.is_none() => break id,
                _ => tokio::time::sleep(POLL).await,
            }
        };
        let directory = self.run.config.data_of(&self.name);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&directory, id)).await {
            tracing::warn!(%error, "can't store the group's id, which a repair may need");
        }
    }
}
