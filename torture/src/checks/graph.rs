//! The dependencies between transactions, and the search for a cycle.

use std::collections::VecDeque;

/// The reason why one transaction must come before another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// The second has appended after an element of the first.
    WriteWrite,
    /// The second has read an element of the first.
    WriteRead,
    /// The first has missed an element of the second.
    ReadWrite,
    /// The first was acknowledged before the second began.
    RealTime,
}

/// The edges that leave each vertex.
pub struct Graph(Vec<Vec<(usize, Edge)>>);

impl Graph {
    pub fn new(vertices: usize) -> Graph {
        Graph(vec![Vec::new(); vertices])
    }

    /// Ignores an edge from a vertex to itself.
    pub fn add(&mut self, from: usize, edge: Edge, to: usize) {
        if from != to {
            self.0[from].push((to, edge));
        }
    }

    /// Returns the vertices of one cycle, each with its edge to the next one.
    pub fn cycle(&self) -> Option<Vec<(usize, Edge)>> {
        // A second search, breadth first, gives a cycle that is short enough to read.
        let start = self.vertex_on_a_cycle()?;
        let (mut reached_by, mut queue) = (vec![None; self.0.len()], VecDeque::from([start]));
        while let Some(from) = queue.pop_front() {
            for &(to, edge) in &self.0[from] {
                if reached_by[to].is_none() {
                    reached_by[to] = Some((from, edge));
                    queue.push_back(to);
                }
            }
        }
        let back = std::iter::successors(reached_by[start], |&(at, _)| reached_by[at].filter(|_| at != start));
        let mut cycle: Vec<_> = back.collect();
        cycle.reverse();
        Some(cycle)
    }

    /// Searches depth first without recursion, because a path can be as long as the history.
    fn vertex_on_a_cycle(&self) -> Option<usize> {
        let mut unvisited: Vec<_> = self.0.iter().map(|edges| edges.iter()).collect();
        let mut is_on_path = vec![false; self.0.len()];
        for root in 0..self.0.len() {
            let mut path = vec![root];
            while let Some(&at) = path.last() {
                is_on_path[at] = true;
                match unvisited[at].next() {
                    Some(&(to, _)) if is_on_path[to] => return Some(to),
                    Some(&(to, _)) => path.push(to),
                    None => {
                        is_on_path[at] = false;
                        path.pop();
                    }
                }
            }
        }
        None
    }
}
