//! One declaration gives a message both of its encodings.

/// A field is `tag name: Type [attributes of prost]`. Then may follow `as "its name in JSON"`, and `of ItsEnum`.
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

/// The variants count from 0. Each has its name in JSON.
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
