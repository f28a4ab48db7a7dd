//! The words that lists put in a cell in place of a flag or a number.

use crate::cells;
use crate::field::normalized;

const YES: &str = "1 true yes y x ✓ ✔ on active enabled ja oui si sí sì sim tak да wahr vrai verdadero";
const NO: &str =
    "0 false no n - off inactive disabled expired ended nein nee non não nie нет falsch faux falso";
// The next two lists have only a cell's letters and digits.
const NOT_COUNTED: &str = "unlimited nolimit notlimited limitless infinite infinity inf endless untracked nottracked \
                           notracking donttrack donottrack uncounted notcounted unmanaged notmanaged na \
                           notapplicable instock available always alwaysinstock alwaysavailable madetoorder \
                           ondemand plenty many unbegrenzt unendlich illimité illimite ilimitado illimitato \
                           onbeperkt";
const NO_AMOUNT: &str = "na none null nan no nosale";

/// `None` if the cell is neither.
pub fn yes_or_no(cell: &str) -> Option<bool> {
    let word = cells::integer(cell.trim_start_matches('\'')).to_lowercase();
    [(YES, true), (NO, false)].into_iter().find(|(list, _)| is_in(list, &word)).map(|(_, flag)| flag)
}

/// Whether a quantity says that there is stock, but not how much.
pub fn is_not_counted(cell: &str) -> bool {
    cell == "∞" || is_in(NOT_COUNTED, &normalized(cell))
}

/// Whether a cell stands for no amount. Spreadsheets in accounting format write zero as `$ -`.
pub fn is_no_amount(cell: &str) -> bool {
    let word = normalized(cell);
    is_in(NO_AMOUNT, &word) || (cell.contains(['-', '–', '—']) && word.is_empty())
}

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}
