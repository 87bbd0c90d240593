//! The macro that declares parameters, so that the text of a plan can leave out those with their usual value.

/// Declares the parameters (knobs) of a world or of a part of it, each with its value in a world without faults.
macro_rules! knobs {
    (
        $(#[$attribute:meta])*
        $name:ident, $calm:ident = {
            $($(#[$about:meta])* $knob:ident: $type:ty = $value:expr,)*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$about])* pub $knob: $type,)*
        }

        impl $name {
            pub const $calm: $name = $name { $($knob: $value,)* };
        }

        impl Default for $name {
            fn default() -> Self {
                $name::$calm
            }
        }
    };
}

pub(crate) use knobs;
