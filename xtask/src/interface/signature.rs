//! Writes types and bounds as text that stays the same if a module moves or a parameter gets another name.
//!
//! Our own types have only their name. Generic parameters are numbered: `T0`, `T1`, `'l2`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::rustdoc::{Crates, Item, list, text, variant};

/// Writes the signatures within one item.
#[derive(Clone)]
pub struct Signature<'a> {
    crates: &'a Crates,
    item: Item<'a>,
    parameters: Vec<&'a str>,
    /// The text of the type that `Self` stands for.
    pub own_type: String,
    /// Our own types and traits in the text so far.
    pub mentioned: Vec<Item<'a>>,
}

impl<'a> Signature<'a> {
    pub fn new(crates: &'a Crates, item: Item<'a>) -> Self {
        Signature { crates, item, parameters: Vec::new(), own_type: String::new(), mentioned: Vec::new() }
    }

    /// Declares generic parameters. Returns them, and all their bounds as one sorted `where` clause.
    pub fn generics(&mut self, generics: &'a Value) -> (String, String) {
        // The compiler adds a synthetic parameter for each `impl Trait`.
        let declared = || list(&generics["params"]).filter(|one| one["kind"]["type"]["is_synthetic"] != true);
        self.parameters.extend(declared().map(|one| text(&one["name"])));
        let (mut names, mut bounds) = (Vec::new(), BTreeSet::new());
        for parameter in declared() {
            let name = self.parameter(text(&parameter["name"]));
            let (kind, details) = variant(&parameter["kind"]);
            let all = self.bounds(&details[if kind == "lifetime" { "outlives" } else { "bounds" }]);
            bounds.extend(all.iter().map(|bound| format!("{name}: {bound}")));
            names.push(match kind {
                "const" => format!("const {name}: {}", self.of(&details["type"])),
                "type" if !details["default"].is_null() => format!("{name} = {}", self.of(&details["default"])),
                _ => name,
            });
        }
        for (kind, predicate) in list(&generics["where_predicates"]).map(variant) {
            let (subject, all) = match kind {
                "lifetime_predicate" => (self.parameter(text(&predicate["lifetime"])), &predicate["outlives"]),
                _ => (self.of(&predicate["type"]), &predicate["bounds"]),
            };
            bounds.extend(self.bounds(all).iter().map(|bound| format!("{subject}: {bound}")));
        }
        (enclosed("<", names, ", ", ">"), enclosed(" where ", bounds, ", ", ""))
    }

    pub fn function(&mut self, function: &'a Value) -> String {
        let (names, bounds) = self.generics(&function["generics"]);
        let marks = [("is_async", "async "), ("is_unsafe", "unsafe ")];
        let marks: String = marks.iter().filter(|(is, _)| function["header"][is] == true).map(|mark| mark.1).collect();
        format!("{marks}fn{names}{}{bounds}", self.call(&function["sig"]))
    }

    fn call(&mut self, call: &'a Value) -> String {
        let input = |input: &'a Value| {
            let written = self.of(&input[1]);
            if input[0] == "self" { format!("self: {written}") } else { written }
        };
        let inputs: Vec<String> = list(&call["inputs"]).map(input).collect();
        format!("({}){}", inputs.join(", "), self.output(&call["output"]))
    }

    fn output(&mut self, output: &'a Value) -> String {
        if output.is_null() { String::new() } else { format!(" -> {}", self.of(output)) }
    }

    /// The text of a type.
    ///
    /// # Panics
    /// If rustdoc uses an unknown kind of type. A guess could hide a change.
    pub fn of(&mut self, json: &'a Value) -> String {
        let (kind, inner) = variant(json);
        let mutable = if inner["is_mutable"] == true { "mut " } else { "" };
        let written = match kind {
            "resolved_path" => self.path(inner),
            "generic" => self.parameter(text(inner)),
            "primitive" => text(inner).to_owned(),
            "tuple" => format!("({})", self.all(inner).join(", ")),
            "slice" => format!("[{}]", self.of(inner)),
            "array" => format!("[{}; {}]", self.of(&inner["type"]), text(&inner["len"])),
            "raw_pointer" => format!("*{mutable}{}", self.of(&inner["type"])),
            "function_pointer" => format!("fn{}", self.call(&inner["sig"])),
            "impl_trait" => enclosed("impl ", self.bounds(inner), " + ", ""),
            "borrowed_ref" => {
                let lifetime = inner["lifetime"].as_str().map(|name| self.parameter(name) + " ");
                format!("&{}{mutable}{}", lifetime.unwrap_or_default(), self.of(&inner["type"]))
            }
            "dyn_trait" => {
                let mut parts: BTreeSet<String> = list(&inner["traits"]).map(|one| self.path(&one["trait"])).collect();
                parts.extend(inner["lifetime"].as_str().map(|name| self.parameter(name)));
                enclosed("dyn ", parts, " + ", "")
            }
            "qualified_path" => {
                format!("{}::{}{}", self.of(&inner["self_type"]), text(&inner["name"]), self.arguments(&inner["args"]))
            }
            _ => panic!("rustdoc describes a type as {json}: teach this function to write it"),
        };
        if written == self.own_type { "Self".to_owned() } else { written }
    }

    fn all(&mut self, types: &'a Value) -> Vec<String> {
        list(types).map(|one| self.of(one)).collect()
    }

    pub fn bounds(&mut self, bounds: &'a Value) -> BTreeSet<String> {
        let bound = |json: &'a Value| match variant(json) {
            ("trait_bound", bound) if bound["modifier"] == "maybe" => format!("?{}", self.path(&bound["trait"])),
            ("trait_bound", bound) => self.path(&bound["trait"]),
            ("outlives", lifetime) => self.parameter(text(lifetime)),
            ("use", all) => {
                let names: Vec<String> = list(all).map(|one| self.parameter(text(variant(one).1))).collect();
                format!("use<{}>", names.join(", "))
            }
            (lifetime, _) => self.parameter(lifetime),
        };
        list(bounds).map(bound).collect()
    }

    /// The name of a type or trait, with its arguments.
    pub fn path(&mut self, path: &'a Value) -> String {
        self.mentioned.extend(self.crates.find(self.item, &path["id"]));
        let definition: Vec<&str> = list(&self.item.home["paths"][path["id"].to_string()]["path"]).map(text).collect();
        let name = match definition[..] {
            [home, .., name] if home.starts_with("slimcluster") => name.to_owned(),
            // Several modules of the standard library have an `Error` and a `Result`.
            ["std" | "core" | "alloc", module @ ("io" | "fmt" | "error"), .., name] => format!("{module}::{name}"),
            ["std" | "core" | "alloc", .., name] => name.to_owned(),
            [home, .., name] => format!("{}::{name}", home.trim_end_matches("_core")),
            _ => text(&path["path"]).rsplit("::").next().unwrap_or_default().to_owned(),
        };
        name + &self.arguments(&path["args"])
    }

    fn arguments(&mut self, arguments: &'a Value) -> String {
        let (kind, inner) = variant(arguments);
        if kind == "parenthesized" {
            return format!("({}){}", self.all(&inner["inputs"]).join(", "), self.output(&inner["output"]));
        }
        let argument = |json: &'a Value| match variant(json) {
            ("type", inner) => self.of(inner),
            ("lifetime", name) => self.parameter(text(name)),
            (_, constant) => self.parameter(text(&constant["expr"])),
        };
        let mut all: Vec<String> = list(&inner["args"]).map(argument).collect();
        for constraint in list(&inner["constraints"]) {
            let binding = match variant(&constraint["binding"]) {
                ("equality", term) => format!(" = {}", self.of(&term["type"])),
                (_, bounds) => enclosed(": ", self.bounds(bounds), " + ", ""),
            };
            all.push(format!("{}{binding}", text(&constraint["name"])));
        }
        enclosed("<", all, ", ", ">")
    }

    fn parameter(&self, name: &str) -> String {
        match self.parameters.iter().rposition(|declared| *declared == name) {
            Some(number) if name.starts_with('\'') => format!("'l{number}"),
            Some(number) => format!("T{number}"),
            None => name.to_owned(),
        }
    }
}

/// Joins the parts between `open` and `close`. The result is empty if there is no part.
pub fn enclosed(open: &str, parts: impl IntoIterator<Item = String>, between: &str, close: &str) -> String {
    let parts: Vec<String> = parts.into_iter().collect();
    if parts.is_empty() { String::new() } else { format!("{open}{}{close}", parts.join(between)) }
}
