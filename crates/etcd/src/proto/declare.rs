//! The macros that declare etcd's messages and enums, instead of `.proto` files and generated code.
//!
//! One declaration gives a message both of its encodings: protobuf through `prost`, and JSON through `json.rs`.

/// Declares structs. A field is `tag name: Type [attributes of prost]`, where `tag` is the protobuf field number. Two
/// optional parts may follow: `as "its name in JSON"`, and `of ItsEnum` for an `i32` that holds an enum.
///
/// An example is `1 kind: i32 [int32] as "type" of EventKind`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident {
        $($tag:tt $field:ident: $type:ty [$($kind:tt)*] $(as $json:literal)? $(of $enum:ident)?),* $(,)?
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            $(#[prost($($kind)*, tag = $tag)] pub $field: $type,)*
        }

        #[allow(unused_mut, unused_variables, reason = "a message may have no field")]
        impl super::json::Json for $name {
            fn write(&self, _: &[&str], out: &mut String) {
                out.push('{');
                $(
                    // `[optional, default][0]` selects the optional part of the declaration if it is given.
                    let name = [$($json,)? stringify!($field)][0];
                    let names = [$($enum::NAMES,)? &[][..]][0];
                    super::json::write_field(name, &self.$field, names, out);
                )*
                out.push('}');
            }

            fn read(value: &serde_json::Value, _: &[&str]) -> Result<Self, String> {
                let mut message = Self::default();
                for (name, value) in super::json::fields(value)? {
                    $(if super::json::is_same_name(name, [$($json,)? stringify!($field)][0]) {
                        let read = super::json::Json::read(value, [$($enum::NAMES,)? &[][..]][0]);
                        message.$field = read.map_err(|problem| format!("{name}: {problem}"))?;
                    })*
                }
                Ok(message)
            }
        }
    )*};
}

/// Declares protobuf enums. The variants count from 0, and each is followed by its name in JSON. The method `of`
/// converts a number from a message, and returns `None` for an unknown one.
macro_rules! enums {
    ($($name:ident { $($variant:ident $json:literal),* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($variant,)*
        }

        impl $name {
            const NAMES: &[&str] = &[$($json),*];

            #[allow(dead_code, reason = "some enums are only sent")]
            pub fn of(number: i32) -> Option<Self> {
                [$(Self::$variant),*].get(usize::try_from(number).ok()?).copied()
            }
        }
    )*};
}

pub(super) use {enums, messages};
