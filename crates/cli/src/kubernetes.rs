//! `slimcluster k8s`: prints Kubernetes manifests. The templates are the manifests of the example service `counter`, in
//! which this file replaces the name, the image and the sizes.

use clap::Args;
use slimcluster::settings::{bytes, clean};

/// Kubernetes adds up to 22 characters to the name, and allows 63.
const NAME_MAX: usize = 40;

#[derive(Args)]
pub struct ManifestOptions {
    /// The container image of your service.
    #[arg(long, value_parser = image)]
    image: String,
    /// The name of your service, used to name the Kubernetes objects.
    #[arg(long, value_parser = name)]
    name: String,
    /// Prints a Deployment instead of a StatefulSet. The nodes keep their state in memory, so the state is lost if a
    /// majority of them stops at the same time.
    #[arg(long)]
    without_disks: bool,
    /// The memory limit of each pod, at least 256MiB. The volume size and an agent's maximum queue size follow from it.
    #[arg(long = "memory", value_name = "N", default_value = "1GiB", value_parser = memory_mib)]
    memory_mib: u64,
}

/// With less memory, the buffers of a busy node leave no room for data.
fn memory_mib(text: &str) -> Result<u64, String> {
    // The shift converts bytes to MiB.
    Some(bytes(text)? >> 20).filter(|mib| *mib >= 256).ok_or_else(|| "give at least 256MiB".to_owned())
}

/// A name that Kubernetes accepts for a service.
fn name(text: &str) -> Result<String, String> {
    let text = clean(text);
    let is_label = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let is_valid = text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('-');
    let remedy = "give up to 40 lower-case letters, digits and hyphens, beginning with a letter";
    if is_label && is_valid && text.len() <= NAME_MAX { Ok(text.to_owned()) } else { Err(remedy.to_owned()) }
}

/// The name of an image, or a placeholder for a template.
fn image(text: &str) -> Result<String, String> {
    let text = clean(text);
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if is_valid { Ok(text.to_owned()) } else { Err("give one line of ASCII, such as example.org/shop:1.2".to_owned()) }
}

/// The manifest of the example, with another name, another image and other sizes.
pub fn manifest(ManifestOptions { image, name, without_disks, memory_mib }: &ManifestOptions) -> String {
    let example = match without_disks {
        true => include_str!("kubernetes/deployment.yaml"),
        false => include_str!("kubernetes/statefulset.yaml"),
    };
    // The maximum size of an agent's queue. Without disks, the Raft log needs memory too, so a queue gets half as much.
    let queue_mib = (memory_mib / if *without_disks { 16 } else { 8 }).min(1024);
    // The template's own values mark the places to replace: its image, memory, volume size, queue size and name.
    let line = |line: &str| match line.split_once(": ") {
        Some((field, "counter:latest")) => format!("{field}: {}\n", scalar(image)),
        Some((field, "1Gi")) => format!("{field}: {}\n", quantity(*memory_mib)),
        // The volume has four times the memory, and at least 4 GiB.
        Some((field, "4Gi")) => format!("{field}: {}\n", quantity((4 * memory_mib).max(4096))),
        Some((field, "64Mi" | "128Mi")) => format!("{field}: {}\n", quantity(queue_mib)),
        Some((field, value)) if value.starts_with("counter") => {
            format!("{field}: {}\n", scalar(&value.replace("counter", name)))
        }
        _ => line.replace("counter", name) + "\n",
    };
    example.lines().map(line).collect()
}

fn quantity(mib: u64) -> String {
    if mib.is_multiple_of(1024) { format!("{}Gi", mib / 1024) } else { format!("{mib}Mi") }
}

/// Text that YAML reads as exactly this text. It gets quotes unless it is certainly safe without.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./_@:-".contains(&byte))
        && !text.ends_with(':');
    // Kubernetes reads YAML 1.1, in which these words are no text.
    let is_value = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&&*text.to_lowercase());
    if is_word && !is_value { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy(name: &str, image: &str) -> ManifestOptions {
        ManifestOptions { image: image.to_owned(), name: name.to_owned(), without_disks: false, memory_mib: 1024 }
    }

    #[test]
    fn the_sizes_follow_the_memory() {
        let example = || remedy("counter", "counter:latest");
        assert_eq!(manifest(&example()), include_str!("kubernetes/statefulset.yaml"));
        assert_eq!(
            manifest(&ManifestOptions { without_disks: true, ..example() }),
            include_str!("kubernetes/deployment.yaml")
        );
        let larger = manifest(&ManifestOptions { memory_mib: memory_mib("2.5Gi").unwrap(), ..example() });
        let lines = ["memory: 2560Mi\n", "storage: 10Gi\n", "value: 320Mi\n"];
        assert_eq!(lines.map(|line| larger.matches(line).count()), [2, 1, 1], "{larger}");
        assert!(memory_mib("512").is_err());
    }

    #[test]
    fn the_manifest_is_about_the_service_of_the_user() {
        for without_disks in [false, true] {
            let remedy = ManifestOptions { without_disks, ..remedy("shop", "example.org/counter:2") };
            let manifest = manifest(&remedy);
            assert!(manifest.contains("image: example.org/counter:2\n") && manifest.contains("name: shop-nodes\n"));
            assert_eq!(manifest.matches("counter").count(), 1, "{manifest}");
        }
        assert!(["", "Shop", "shop-", "9shop", "a.b"].iter().all(|wrong| name(wrong).is_err()));
    }

    #[test]
    fn the_text_of_the_user_stays_text() {
        let images = ["shop:", "{{ .Values.image }}", "a #b", "a\"b\\", "*a", "1.0", "1:30", "No", "[a]", "a: b"];
        for (name, image) in ["no", "null", "y", "on", "true"].into_iter().cycle().zip(images) {
            let manifest = manifest(&remedy(name, image));
            // The parser of this test reads YAML 1.2, in which `no` is text anyway.
            assert!(!manifest.contains(&format!(": {name}\n  ")) || name == "true", "{manifest}");
            let set: serde_yaml_ng::Value = serde_yaml_ng::from_str(manifest.rsplit("---\n").next().unwrap()).unwrap();
            let container = &set["spec"]["template"]["spec"]["containers"][0];
            assert_eq!((container["name"].as_str(), container["image"].as_str()), (Some(name), Some(image)));
        }
        assert!(["", "a\n  command: [x]", "a\u{2028}b"].iter().all(|wrong| image(wrong).is_err()));
    }
}
