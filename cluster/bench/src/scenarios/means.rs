//! The two tables that a report opens with: the mean response times of sellers and of buyers, in scenarios 1 to 4.

use agora_workload::Table;

use super::report::Report;
use super::scenario::Scenario;
use super::view::View;

/// Whose calls each table has, and the end of its file's name.
pub const SIDES: [(&str, &str); 2] = [("Sellers", "sellers.csv"), ("Buyers", "buyers.csv")];

/// In the order of [`SIDES`]. They have no rows if none of these scenarios was run.
pub fn tables(report: &Report) -> [Table; 2] {
    let views = View::all(report);
    let was_run = |scenario: &Scenario| views.iter().any(|view| view.scenarios().contains(scenario));
    let scenarios = Vec::from_iter((1..=4).flat_map(Scenario::by_number).filter(was_run));
    let names = scenarios.iter().map(Scenario::to_string);
    let header = Vec::from_iter(["function".to_owned(), "clients".to_owned()].into_iter().chain(names));
    [true, false].map(|is_sellers| {
        let rows = views.iter().flat_map(|view| view.functions().into_iter().map(move |it| (view, it)));
        let rows =
            rows.filter(|(_, function)| function.is_sellers() == is_sellers).map(|(view, function)| {
                let mean = |scenario: &Scenario| {
                    let measured = view.latencies(*scenario, function).filter(|it| it.count() > 0);
                    measured.map(|it| format!("{:.2}", it.mean_us() / 1e3)).unwrap_or_default()
                };
                let names = [function.name().to_owned(), view.clients.to_string()];
                Vec::from_iter(names.into_iter().chain(scenarios.iter().map(mean)))
            });
        Table::new(&header, rows.filter(|row| row[2..].iter().any(|cell| !cell.is_empty())))
    })
}

/// No cell has a comma or a quote.
pub fn csv(table: &Table) -> String {
    [&table.header].into_iter().chain(&table.rows).map(|row| row.join(",") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::{report, run};
    use super::*;

    #[test]
    fn each_side_has_its_own_functions_in_the_first_four_scenarios() {
        let mut report = report();
        for scenario in [1, 5].into_iter().flat_map(Scenario::by_number) {
            report.add(run(scenario));
        }
        let [sellers, buyers] = tables(&report).map(|table| csv(&table));
        assert!(buyers.starts_with("function,clients,1: no failure,4: product leader dies\n"), "{buyers}");
        assert!(buyers.contains("\nsearch_items,1,2.00,2.00\n") && !sellers.contains("search_items"));
        assert!((1..=4).flat_map(Scenario::by_number).all(|it| !it.to_string().contains([',', '"'])));
    }
}
