//! What operators, machines and networks do to a world.

use std::str::FromStr;

use agora_identity::caller::Choice;
use agora_identity::*;

use crate::world::{Data, Machine, Name, World};

/// A node as in `product-2`, or all that the current cluster file lists for a store, as in `product`.
#[derive(Clone, Copy, Debug)]
pub struct Nodes(pub Store, pub Option<usize>);

impl FromStr for Nodes {
    type Err = String;

    fn from_str(word: &str) -> Result<Nodes, String> {
        let node = Name::all().find(|name| name.to_string() == word).map(|name| Nodes(name.0, Some(name.1)));
        let store = Store::ALL.into_iter().find(|store| store.name() == word).map(|store| Nodes(store, None));
        node.or(store).ok_or_else(|| format!("no node or store is called {word}"))
    }
}

impl World {
    /// A running shop that has sold something, and whose stores know each other's progress.
    pub fn open(file: [usize; 3], cluster_version: u32) -> World {
        let mut world = World::new(file, cluster_version);
        world.listed().into_iter().for_each(|name| world.start(name));
        world.settle();
        assert!(world.sell());
        world.settle();
        world
    }

    pub fn names(&self, nodes: &[Nodes]) -> Vec<Name> {
        let names = |&Nodes(store, index): &Nodes| match index {
            Some(index) => vec![Name(store, index)],
            None => self.members(store).collect(),
        };
        nodes.iter().flat_map(names).collect()
    }

    /// A purchase writes to all three stores. Returns whether they all answered.
    pub fn sell(&mut self) -> bool {
        let answering = self.answering();
        let nodes: Vec<_> =
            Store::ALL.iter().filter_map(|store| answering.iter().find(|it| it.0 == *store)).collect();
        for name in nodes.iter().filter(|_| nodes.len() == 3) {
            self.data[self.machines[name].data.unwrap()].write();
        }
        nodes.len() == 3
    }

    pub fn stop(&mut self, name: Name) {
        self.machine(name).process = None;
    }

    /// Restarts a node on these directories, with the cluster file that goes with them.
    pub fn put(&mut self, name: Name, data: usize, file: [usize; 3]) {
        self.machines.insert(name, Machine { data: Some(data), file, process: None });
        self.start(name);
    }

    /// The same for all members of their group, with the current cluster file.
    pub fn put_all(&mut self, data: usize) {
        self.members(self.data[data].store).for_each(|name| self.put(name, data, self.file));
    }

    pub fn copy(&mut self, label: &str, store: Store) -> usize {
        let original = self.data[self.shop[store as usize]].clone();
        self.data.push(Data { label: label.into(), proposed: Vec::new(), ..original });
        self.data.len() - 1
    }

    /// As `agora recover NODE --into DIR` does: a new group on the same data, with a higher generation.
    pub fn recover_into(&mut self, label: &str, store: Store) -> usize {
        let (copy, id) = (self.copy(label, store), self.new_id());
        let data = &mut self.data[copy];
        (data.cluster_id, data.state.is_outdated) = (Some(ClusterId(id)), false);
        data.generation = Generation(data.generation.0 + 1000 + id.get() % 1000);
        copy
    }

    /// As `agora restore` does, from a backup of this moment.
    pub fn restore(&mut self, label: &str) -> [usize; 3] {
        let restore = Change::Restore(Some(Record::restored(ShopId(self.new_id()))));
        Store::ALL.map(|store| {
            let data = self.recover_into(label, store);
            self.data[data].apply(&restore);
            data
        })
    }

    /// The directories of another shop, which once ran on the same machines with this cluster file.
    pub fn earlier_trial(&mut self, label: &str, file: [usize; 3]) -> [usize; 3] {
        let shop = ShopId(self.new_id());
        let trial =
            Store::ALL.map(|store| self.bootstrap(label, store, file[store as usize], RECORD_VERSION));
        let entries = trial.map(|data| {
            let Group { cluster_id, members, addresses, .. } =
                self.data[data].report(Name(Store::Ledger, 0), true).group;
            Some(Entry { cluster_id, progress: 1, names: members, addresses, ..Entry::default() })
        });
        for data in trial {
            self.data[data].state.record = Some(Record { shop, entries: entries.clone() });
            self.data[data].is_empty = false;
        }
        trial
    }

    /// The store's first machine loses its disk, and starts with a file that lists one node for each store.
    pub fn start_with_stale_file(&mut self, store: Store) -> usize {
        let stray = self.bootstrap("stray", store, 1, RECORD_VERSION);
        self.put(Name(store, 0), stray, [1; 3]);
        stray
    }

    /// As `agora recover STORE --accept-loss` does.
    pub fn accept_loss(&mut self, store: Store) -> Result<(), node::Obstacle> {
        let (name, data) =
            self.members(store).find_map(|name| Some((name, self.quorum(name)?))).expect("a quorum");
        let (own, gossip) = (self.data[data].report(name, true), &self.process(name).unwrap().gossip);
        let change = node::recover(&own, gossip, |former| Generation(former.0 + 1000))?;
        self.data[data].apply(&change);
        self.data[data].proposed.push(change);
        self.shop[store as usize] = data;
        Ok(())
    }

    pub fn restart_frontend(&mut self) {
        self.frontend = Choice::default();
    }

    /// The first node's verdict in each store, once all have settled.
    pub fn verdicts(&mut self) -> [node::Verdict; 3] {
        self.settle();
        Store::ALL.map(|store| self.process(Name(store, 0)).unwrap().judged.as_ref().unwrap().0)
    }
}
