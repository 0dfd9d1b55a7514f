//! The import graph of a crate's top-level modules, and the search for cycles in it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// For each module, the modules that it uses, each with the `file:line` of one use.
#[derive(Default)]
pub struct ImportGraph(BTreeMap<String, BTreeMap<String, String>>);

impl ImportGraph {
    pub fn add_import(&mut self, from: &str, to: &str, location: &str) {
        if from != to {
            self.0.entry(from.to_owned()).or_default().entry(to.to_owned()).or_insert_with(|| location.to_owned());
        }
    }

    pub fn imports_of(&self, module: &str) -> impl Iterator<Item = &str> {
        self.0.get(module).into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// Describes the shortest cycle through each module that is part of one, without repeating a cycle.
    pub fn describe_cycles(&self) -> Vec<String> {
        let mut reported = BTreeSet::new();
        let cycles = self.0.keys().filter_map(|module| self.shortest_cycle(module));
        cycles
            .filter(|cycle| reported.insert(cycle.iter().copied().collect::<BTreeSet<_>>()))
            .map(|cycle| {
                let locations: Vec<_> = cycle.windows(2).map(|edge| self.0[edge[0]][edge[1]].as_str()).collect();
                format!("{} ({})", cycle.join(" -> "), locations.join(", "))
            })
            .collect()
    }

    /// Searches breadth first for a path that begins and ends at `start`.
    fn shortest_cycle<'a>(&'a self, start: &'a str) -> Option<Vec<&'a str>> {
        let mut visited = BTreeSet::new();
        let mut paths = VecDeque::from([vec![start]]);
        while let Some(path) = paths.pop_front() {
            for next in self.imports_of(path.last()?).filter(|next| visited.insert(*next)) {
                let longer = [path.as_slice(), &[next]].concat();
                if next == start {
                    return Some(longer);
                }
                paths.push_back(longer);
            }
        }
        None
    }
}
