//! The manual's sequence diagrams. They are Mermaid text, which code hosts draw, and this reads the part that they use.

use crate::trace::diagram::{Diagram, Item, Shape};

/// The figures of a page of Markdown, in order. One with other syntax is `None`.
pub fn figures(markdown: &str) -> impl Iterator<Item = Option<Diagram>> {
    markdown.split("```mermaid").skip(1).map(|rest| figure(rest.split_once("```")?.0))
}

fn figure(text: &str) -> Option<Diagram> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.next().filter(|first| *first == "sequenceDiagram")?;
    let (mut ids, mut lanes, mut items, mut is_numbered) = (Vec::new(), Vec::new(), Vec::new(), false);
    for line in lines {
        if line == "autonumber" {
            is_numbered = true;
        } else if let Some(participant) = line.strip_prefix("participant ") {
            let (id, name) = participant.split_once(" as ").unwrap_or((participant, participant));
            ids.push(id);
            lanes.push(name.to_owned());
        } else {
            let ((ends, words), row) = (line.split_once(": ")?, items.len());
            let lane = |id: &str| ids.iter().position(|other| *other == id.trim());
            let (from, shape, class) = match ends.strip_prefix("Note over ") {
                Some(span) => {
                    let (first, last) = span.split_once(',').unwrap_or((span, span));
                    (first, Shape::Note(lane(last)?), "")
                }
                None => {
                    let (from, to) = ends.split_once("->>")?;
                    (
                        from.trim_end_matches('-'),
                        Shape::Arrow((lane(to)?, row)),
                        if from.ends_with('-') { "reply" } else { "" },
                    )
                }
            };
            let label = if is_numbered { format!("{}. {words}", row + 1) } else { words.to_owned() };
            items.push(Item {
                at: (lane(from)?, row),
                shape,
                class,
                tip: label.clone(),
                label,
                is_label_left: false,
                why: ("", ""),
            });
        }
    }
    let (caption, rows) = (Vec::new(), vec![String::new(); items.len()]);
    Some(Diagram {
        class: "figure",
        caption,
        lanes,
        lane_width: 190.0,
        indent: 70.0,
        row_height: 28.0,
        rows,
        pauses: Vec::new(),
        items,
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::trace::diagram::Styling;

    fn manual() -> Vec<String> {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs")).unwrap();
        let mut paths = Vec::from_iter(files.map(|file| file.unwrap().path()));
        paths.sort();
        let pages = paths.iter().filter_map(|path| std::fs::read_to_string(path).ok());
        pages.filter(|page| page.contains("```mermaid")).collect()
    }

    #[test]
    fn every_figure_of_the_manual_is_drawn_with_all_its_lines() {
        let pages = manual().concat();
        let drawn: Vec<_> = figures(&pages).map(Option::unwrap).collect();
        let lines = pages.lines().filter(|line| line.contains("->>") || line.contains("Note over"));
        assert!(drawn.len() >= 5);
        assert_eq!(drawn.iter().map(|it| it.items.len()).sum::<usize>(), lines.count());
    }

    #[test]
    fn a_mangled_figure_is_refused_or_makes_valid_svg() {
        let (mut random, pages) = (StdRng::seed_from_u64(1), manual().concat());
        let sources =
            Vec::from_iter(pages.split("```mermaid").skip(1).map(|it| it.split("```").next().unwrap()));
        for round in 0..1_000 {
            let mut text = Vec::from_iter(sources[round % sources.len()].chars());
            let at = random.random_range(0..text.len());
            text[at] = ['<', '&', ':', '\n', ',', 'é', '-', '\0'][random.random_range(0..8)];
            if let Some(diagram) = figure(&String::from_iter(text)) {
                roxmltree::Document::parse(&diagram.to_svg(Styling::Included)).unwrap();
            }
        }
    }
}
