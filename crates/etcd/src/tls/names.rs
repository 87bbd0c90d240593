//! Checks X.509 name constraints (RFC 5280, section 4.2.1.10), with which a CA limits the names in the certificates
//! below it. Each constraint permits or excludes a *base*, such as a domain or an IP network.
//!
//! The checks follow Go. The crate webpki is not enough, because it refuses all constraints on URIs and mail addresses.

use std::mem::discriminant;
use std::net::IpAddr;

use tokio_rustls::rustls::Error;
use x509_cert::ext::pkix::name::GeneralName::{
    self, DirectoryName, DnsName, IpAddress, Rfc822Name, UniformResourceIdentifier as Uri,
};
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

use super::certificate::{Certificate, refusal};

/// Bounds the work for one certificate. Go has the same limit.
const COMPARISONS_MAX: usize = 250_000;

/// Checks the certificates `below` a CA against its name constraints. Returns whether webpki supports these
/// constraints, too.
pub fn check(authority: &Certificate, below: &[&Certificate]) -> Result<bool, Error> {
    let Some((is_critical, constraints)) = authority.extension::<NameConstraints>()? else { return Ok(true) };
    let [permitted, excluded] = [constraints.permitted_subtrees, constraints.excluded_subtrees]
        .map(|trees| trees.into_iter().flatten().map(|tree| tree.base).collect::<Vec<_>>());
    let mut all = permitted.iter().chain(&excluded);
    if is_critical && all.clone().any(|base| matches!(base, DirectoryName(_))) {
        return Err(refusal(format!(
            "{authority} has critical name constraints for subjects; remove those, because they are not supported"
        )));
    }
    for certificate in below {
        let names = certificate.extension()?.map_or_else(Vec::new, |(_, SubjectAltName(names))| names);
        if names.len() * all.clone().count() > COMPARISONS_MAX {
            return Err(refusal(format!(
                "{certificate} has too many names for the name constraints of its CA; give it fewer names"
            )));
        }
        for name in &names {
            let is_same_kind = |base: &&GeneralName| discriminant(*base) == discriminant(name);
            // The last argument of `is_within` says whether the base is an excluded one.
            let mut permits = permitted.iter().filter(is_same_kind).map(|base| is_within(name, base, false)).peekable();
            // A kind of name without a permitted base is unrestricted. A name that cannot be compared is refused.
            let is_permitted = permits.peek().is_none() || permits.any(|it| it == Some(true));
            if !is_permitted
                || excluded.iter().filter(is_same_kind).any(|base| is_within(name, base, true) != Some(false))
            {
                let name = match name {
                    DnsName(text) | Rfc822Name(text) | Uri(text) => {
                        format!("the name {:?}", format!("{:.100}", text.as_str()))
                    }
                    _ => "an address or another name".to_owned(),
                };
                return Err(refusal(format!(
                    "{certificate} has {name} outside the name constraints of {authority}; issue it with \
                     permitted names only"
                )));
            }
        }
    }
    // Of the kinds that this file checks, webpki supports only host names and IP addresses.
    Ok(all.all(|base| matches!(base, DnsName(_) | IpAddress(_))))
}

/// Whether `name` is within `base`. Returns `None` if they cannot be compared. For an exclusion, it is enough that a
/// wildcard name could match the base: `*.example.org` is excluded by `db.example.org`.
fn is_within(name: &GeneralName, base: &GeneralName, is_exclusion: bool) -> Option<bool> {
    match (name, base) {
        (DnsName(name), DnsName(base)) => {
            // The domains of the wildcard name and of the base, each without its first label.
            let parents = name.as_str().strip_prefix("*.").zip(base.as_str().split_once('.'));
            let may_be_base = is_exclusion && parents.is_some_and(|(own, (_, other))| own.eq_ignore_ascii_case(other));
            Some(is_in_domain(name.as_str(), base.as_str())? || may_be_base)
        }
        (Rfc822Name(name), Rfc822Name(base)) => {
            // A user with quotes or escapes has several spellings, so it counts as not comparable.
            let (user, host) = name.as_str().split_once('@').filter(|(user, _)| !user.contains(['"', '\\']))?;
            match base.as_str().split_once('@') {
                // The base is one mailbox. The equal length excludes subdomains.
                Some((only, domain)) => Some(is_in_domain(host, domain)? && user == only && host.len() == domain.len()),
                None => is_in_domain(host, base.as_str()),
            }
        }
        (Uri(name), Uri(base)) => {
            // The base is a domain, so a URI without a host name, such as one with an IP address, cannot be compared.
            let uri = name.as_str().parse::<http::Uri>().ok().filter(|uri| uri.scheme().is_some())?;
            is_in_domain(uri.host().filter(|host| host.parse::<IpAddr>().is_err())?, base.as_str())
        }
        (IpAddress(name), IpAddress(base)) => {
            let (name, base) = (name.as_bytes(), base.as_bytes());
            // An IP constraint is a network address, followed by its mask.
            let (network, mask) = base.split_at(base.len() / 2);
            let is_equal = name.iter().zip(network).zip(mask).all(|((own, other), mask)| (own ^ other) & mask == 0);
            // These are the lengths for IPv4 and IPv6. An address is never within a network of the other version.
            matches!((name.len(), base.len()), (4 | 16, 8 | 32)).then_some(name.len() == mask.len() && is_equal)
        }
        _ => None,
    }
}

/// A domain includes itself and its subdomains. With a leading dot, it includes only the subdomains. Returns `None` for
/// a malformed name.
fn is_in_domain(host: &str, domain: &str) -> Option<bool> {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_*".contains(&it));
    let is_name = |name: &str| name.split('.').all(is_label);
    let parent = domain.strip_prefix('.').unwrap_or(domain).to_ascii_lowercase();
    let is_within = host.eq_ignore_ascii_case(domain) || host.to_ascii_lowercase().ends_with(&format!(".{parent}"));
    // An empty domain includes every name.
    (is_name(host) && (domain.is_empty() || is_name(&parent))).then_some(domain.is_empty() || is_within)
}
