//! The lines of a library: its features, and each item that a user can reach.
//!
//! A line begins with the public path of its item. A type that only appears in signatures has the path `_::Name`.
//! An addition that breaks users changes a line, such as `has exactly the variants` or `requires only`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Result;
use super::listing::{Offer, requires_only};
use super::rustdoc::{Crates, GUARDED, Item, list, text, variant};
use super::signature::{Signature, enclosed};

/// Stable Rust cannot name these traits, and they differ between compilers.
const UNSTABLE: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// Items with their public paths, by their addresses.
type Exports<'a> = BTreeMap<*const Value, (Item<'a>, Vec<String>)>;

pub fn offer(crates: &Crates, name: &str) -> Result<Offer> {
    let mut offer = Offer::default();
    for (feature, enables) in crates.features(name) {
        offer.add(format!("feature {feature}"));
        if feature == "default" {
            list(enables).for_each(|default| offer.add(format!("feature {} is on by default", text(default))));
        }
    }
    let mut items = exports(crates, name, &mut offer)?;
    // The listings of these libraries cover the types that the libraries above them only mention.
    let mut covered = Exports::new();
    for base in ["slimcluster_queue", "slimcluster_sqlite", "slimcluster_vfs", GUARDED[0]] {
        covered.extend(exports(crates, base, &mut Offer::default())?);
    }
    let mut waiting: Vec<Item<'_>> = items.values().map(|(item, _)| *item).collect();
    let mut described = Vec::new();
    while let Some(item) = waiting.pop() {
        let facts = Facts::of(crates, item);
        for other in facts.reached.iter().filter(|other| !covered.contains_key(&other.address())) {
            items.entry(other.address()).or_insert_with(|| {
                waiting.push(*other);
                (*other, Vec::new())
            });
        }
        described.push((item, facts));
    }
    let paths_of = |item: Item<'_>| {
        let found = items.get(&item.address()).or(covered.get(&item.address()));
        let mut paths = found.map(|(_, paths)| paths.clone()).unwrap_or_default();
        paths.sort_by_key(|path| (path.matches("::").count(), path.clone()));
        paths
    };
    for (item, facts) in described {
        paths_of(item).iter().for_each(|path| offer.add(format!("{path}{}", facts.lines[0])));
        // An implementation for an inner type is of no use to a user.
        let is_offered = |other: &Item<'_>| [&items, &covered].iter().any(|all| all.contains_key(&other.address()));
        let usable = facts.implementations.iter().filter(|one| one.mentioned.iter().all(is_offered));
        let own = facts.lines.iter().map(|line| (item, line));
        for (subject, fact) in own.chain(usable.map(|one| (one.subject, &one.line))) {
            let mut paths = paths_of(subject);
            paths.push(format!("_::{}", subject.name()));
            offer.add(format!("{}{fact}", paths[0]));
            paths[1..].iter().for_each(|path| offer.imply(format!("{path}{fact}")));
        }
    }
    Ok(offer)
}

/// Finds all items with a public path. Adds the lines of modules, and of re-exports from dependencies.
fn exports<'a>(crates: &'a Crates, name: &str, offer: &mut Offer) -> Result<Exports<'a>> {
    let mut found = Exports::new();
    let mut modules = vec![(crates.root(name).ok_or("rustdoc's JSON has no root")?, name.to_owned())];
    while let Some((module, prefix)) = modules.pop() {
        let members = list(&module.kind().1["items"]).filter_map(|id| crates.find(module, id));
        for member in members.filter(|member| member.json["visibility"] == "public") {
            let (name, item) = match member.kind() {
                ("use", import) => (text(&import["name"]), crates.find(member, &import["id"])),
                _ => (member.name(), Some(member)),
            };
            let (path, import) = (format!("{prefix}::{name}"), member.kind().1);
            match item {
                Some(item) if item.kind().0 == "module" && import["is_glob"] == true => {
                    modules.push((item, prefix.clone()));
                }
                Some(item) if item.kind().0 == "module" => {
                    offer.add(format!("{path} is a module"));
                    modules.push((item, path));
                }
                Some(item) => found.entry(item.address()).or_insert((item, Vec::new())).1.push(path),
                None => {
                    offer.add(format!("{path} is re-exported from {}", Signature::new(crates, member).path(import)))
                }
            }
        }
    }
    Ok(found)
}

/// The ends of the lines of one item. Each one follows the path of the item.
struct Facts<'a> {
    crates: &'a Crates,
    item: Item<'a>,
    /// The first line says what the item is.
    lines: Vec<String>,
    /// Our own types and traits in `lines`.
    reached: Vec<Item<'a>>,
    implementations: Vec<Implementation<'a>>,
}

/// An implementation of a trait.
struct Implementation<'a> {
    /// The implementing type if it is ours. Then the line does not depend on the crate that has the `impl` block.
    subject: Item<'a>,
    line: String,
    /// Our own types and traits in the line.
    mentioned: Vec<Item<'a>>,
}

impl<'a> Facts<'a> {
    fn of(crates: &'a Crates, item: Item<'a>) -> Self {
        let mut facts = Facts { crates, item, lines: Vec::new(), reached: Vec::new(), implementations: Vec::new() };
        let mut signature = Signature::new(crates, item);
        let (kind, inner) = item.kind();
        if !["struct", "enum", "trait"].contains(&kind) {
            facts.member("", item, &signature, "");
            return facts;
        }
        let (names, bounds) = signature.generics(&inner["generics"]);
        let parents = enclosed(": ", signature.bounds(&inner["bounds"]), " + ", "");
        let article = if kind == "enum" { "an" } else { "a" };
        facts.lines.push(format!(" is {article} {kind}{names}{parents}{bounds}"));
        match kind {
            "struct" => facts.fields("", item, &mut signature),
            "enum" => facts.variants(&mut signature),
            _ => facts.trait_members(&signature),
        }
        facts.reached.append(&mut signature.mentioned);
        for block in facts.members(&inner[if kind == "trait" { "implementations" } else { "impls" }]) {
            facts.block(block);
        }
        facts
    }

    fn members(&self, ids: &'a Value) -> Vec<Item<'a>> {
        list(ids).filter_map(|id| self.crates.find(self.item, id)).filter(|member| member.is_public()).collect()
    }

    /// Describes the fields of a struct or a variant.
    fn fields(&mut self, prefix: &str, owner: Item<'a>, signature: &mut Signature<'a>) {
        let (shape, inner) = variant(&owner.kind().1["kind"]);
        let ids = if shape == "tuple" { inner } else { &inner["fields"] };
        let fields = self.members(ids);
        for field in &fields {
            self.lines.push(format!("{prefix}.{}: {}", field.name(), signature.of(field.kind().1)));
        }
        if owner.is_exhaustive() && fields.len() == list(ids).count() && inner["has_stripped_fields"] != true {
            let names: BTreeSet<&str> = fields.iter().map(|field| field.name()).collect();
            let names = Vec::from_iter(names).join(", ");
            self.lines.push(match shape {
                "tuple" => format!("{prefix} has exactly the fields ({names})"),
                _ if inner.is_null() => format!("{prefix} has no fields"),
                _ => format!("{prefix} has exactly the fields {{{names}}}"),
            });
        } else if !prefix.is_empty() {
            self.lines.push(format!("{prefix} is a variant"));
        }
    }

    fn variants(&mut self, signature: &mut Signature<'a>) {
        let inner = self.item.kind().1;
        let variants = self.members(&inner["variants"]);
        variants.iter().for_each(|one| self.fields(&format!("::{}", one.name()), *one, signature));
        if self.item.is_exhaustive() && inner["has_stripped_variants"] != true {
            // The order counts, because casts and comparisons depend on it.
            let names: Vec<&str> = variants.iter().map(|one| one.name()).collect();
            self.lines.push(format!(" has exactly the variants {}", names.join(", ")));
        }
    }

    fn trait_members(&mut self, signature: &Signature<'a>) {
        let inner = self.item.kind().1;
        let mut required = Vec::new();
        for member in self.members(&inner["items"]) {
            self.member(&format!("::{}", member.name()), member, signature, "");
            let has_default = match member.kind() {
                ("function", function) => function["has_body"] == true,
                ("assoc_const", constant) => !constant["value"].is_null(),
                (_, associated) => !associated["type"].is_null(),
            };
            required.extend((!has_default).then(|| member.name().to_owned()));
        }
        self.lines.push(requires_only(required));
        self.lines.extend((inner["is_dyn_compatible"] == true).then(|| " can be used with dyn".to_owned()));
    }

    /// Describes an `impl` block.
    fn block(&mut self, block: Item<'a>) {
        let inner = block.kind().1;
        if !inner["blanket_impl"].is_null() || inner["is_negative"] == true {
            return;
        }
        let mut signature = Signature::new(self.crates, block);
        let (_, bounds) = signature.generics(&inner["generics"]);
        let subject = signature.of(&inner["for"]);
        signature.own_type.clone_from(&subject);
        let members = self.members(&inner["items"]);
        if inner["trait"].is_null() {
            let is_plain = subject == self.item.name() && bounds.is_empty();
            let context = if is_plain { String::new() } else { format!(" in impl {subject}{bounds}") };
            for member in members {
                self.member(&format!("::{}", member.name()), member, &signature, &context);
            }
            return;
        }
        let name = signature.path(&inner["trait"]);
        let types = members.iter().filter(|member| member.kind().0 == "assoc_type");
        let types = types.map(|one| format!("{} = {}", one.name(), signature.of(&one.kind().1["type"])));
        let types = enclosed(" with ", types.collect::<BTreeSet<_>>(), ", ", "");
        let owner = self.crates.find(block, &inner["for"]["resolved_path"]["id"]).unwrap_or(self.item);
        let subject = if subject == owner.name() { String::new() } else { format!(" for {subject}") };
        if !UNSTABLE.contains(&name.as_str()) {
            let line = format!(" has impl {name}{subject}{bounds}{types}");
            self.implementations.push(Implementation { subject: owner, line, mentioned: signature.mentioned });
        }
    }

    /// Describes an item without members.
    ///
    /// # Panics
    /// If the kind of the item is unknown. A guess could hide a change.
    fn member(&mut self, prefix: &str, member: Item<'a>, outer: &Signature<'a>, context: &str) {
        let mut signature = outer.clone();
        let (kind, inner) = member.kind();
        let what = match kind {
            "function" => signature.function(inner),
            "constant" | "assoc_const" => format!("const {}", signature.of(&inner["type"])),
            "static" => format!("static {}", signature.of(&inner["type"])),
            "macro" => "a macro".to_owned(),
            "type_alias" | "assoc_type" => {
                let (names, bounds) = signature.generics(&inner["generics"]);
                let parents = enclosed(": ", signature.bounds(&inner["bounds"]), " + ", "");
                let value = inner["type"].is_object().then(|| format!(" = {}", signature.of(&inner["type"])));
                format!("type{names}{parents}{}{bounds}", value.unwrap_or_default())
            }
            _ => panic!("{} is a {kind}: teach this function to describe it", member.name()),
        };
        self.lines.push(format!("{prefix} is {what}{context}"));
        self.lines.extend((inner["header"]["is_const"] == true).then(|| format!("{prefix} can be called in const")));
        self.lines.extend(macro_rules(text(inner)).map(|rule| format!(" accepts {rule}")));
        self.reached.append(&mut signature.mentioned);
    }
}

/// The patterns of a macro without the names of their variables. Rules that begin with `@` are internal.
fn macro_rules(source: &str) -> impl Iterator<Item = String> {
    let rules = source.split_once('{').unwrap_or_default().1.split("=> { ... };");
    let unnamed = |word: &str| match word.split_once('$').and_then(|(open, rest)| Some((open, rest.split_once(':')?))) {
        Some((open, (_, kind))) => format!("{open}${kind}"),
        None => word.to_owned(),
    };
    let rules = rules.map(move |rule| rule.split_whitespace().map(unnamed).collect::<Vec<_>>().join(" "));
    rules.filter(|rule| rule.starts_with('(') && !rule.starts_with("(@"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_of_a_macro_have_no_names() {
        let source = "macro_rules! m {\n (durable: $storage:expr) => { ... };\n ($a:expr, $b:expr) => { ... };\n \
                      (@any $trial:expr) => { ... };\n}";
        assert_eq!(macro_rules(source).collect::<Vec<_>>(), ["(durable: $expr)", "($expr, $expr)"]);
    }
}
