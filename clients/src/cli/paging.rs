//! Pagination: `--limit`, `--cursor` and `--all`.

use clap::Args;

use crate::Error;
use crate::model::Page;

/// The default page size with `--all`.
const BULK_PAGE_SIZE: u32 = 100;

#[derive(Args, Clone, Debug, Default)]
pub(super) struct Paging {
    /// Page size (1 to 100)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: Option<u32>,
    /// The cursor printed with the previous page
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
    /// Fetch all pages
    #[arg(long)]
    all: bool,
}

impl Paging {
    /// As with `--all`.
    pub fn whole(self) -> Self {
        Paging { all: true, ..self }
    }

    pub fn is_continued(&self) -> bool {
        self.cursor.is_some()
    }

    /// Fetches one page, or all remaining ones. Returns the entries and the next cursor.
    pub async fn fetch<T>(
        &self,
        mut page: impl AsyncFnMut(Page) -> Result<(Vec<T>, Option<String>), Error>,
    ) -> Result<(Vec<T>, Option<String>), Error> {
        let limit = self.limit.or(self.all.then_some(BULK_PAGE_SIZE));
        let mut entries = Vec::new();
        let mut cursor = self.cursor.clone();
        loop {
            let (more, next) = page(Page { limit, cursor }).await?;
            entries.extend(more);
            if !self.all || next.is_none() {
                return Ok((entries, next));
            }
            cursor = next;
        }
    }
}

/// The footer of a page that is not the last.
pub(super) fn more(next: Option<&str>) -> String {
    next.map(|cursor| format!("\nMore results: --cursor {cursor}, or --all")).unwrap_or_default()
}
