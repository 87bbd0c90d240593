//! Only the manifest of this package has an effect.
