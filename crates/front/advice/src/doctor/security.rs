//! Whether clients must sign in and use TLS, and whether the certificates stay valid.

use base::words::duration;

use super::evidence::{CertificateExpiry, Evidence};
use super::finding::{DAY_S, Finding, State, counted, of_nodes, or_ok};

const EXPIRY_PROBLEM_S: i64 = 7 * DAY_S;
/// Less than the 30 days at which certificates are usually renewed.
const EXPIRY_WARNING_S: i64 = 21 * DAY_S;

pub(super) fn users(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = of_nodes(evidence, |_, setup| {
        let open = Finding::problem(
            "clients can read and change all data without signing in.",
            "Create a user with `psdb user add NAME --role root`, and restart each node with `--auth`.",
        );
        let insecure = Finding::problem(
            "security is waived.",
            "Restart each node without `--insecure` and `PSDB_INSECURE`.",
        );
        let testing = Finding::problem(
            "clients can make commands fail.",
            "Restart each node without `--enable-test-commands`.",
        );
        let found = [
            (!setup.requires_sign_in, open),
            (setup.is_insecure, insecure),
            (setup.has_test_commands, testing),
        ];
        found.into_iter().filter_map(|(applies, finding)| applies.then_some(finding))
    });
    if evidence.users == 0
        && !evidence.review.has_roles
        && findings.iter().all(|finding| finding.state != State::Problem)
    {
        findings.push(Finding::problem(
            "There is no user, so anybody on a node's machine can create the first one.",
            "Run `psdb user add NAME --role root` there.",
        ));
    }
    or_ok(findings, format!("Clients must sign in, and the cluster has {}.", counted(evidence.users, "user")))
}

pub(super) fn tls(evidence: &Evidence) -> Vec<Finding> {
    let remedy = "Restart each node with `--tls require`, and give clients the certificate that `psdb node ca` prints.";
    let findings = of_nodes(evidence, |_, setup| match (setup.requires_tls, setup.is_exposed) {
        (true, _) => None,
        (false, true) => Some(Finding::problem("clients on other machines can connect without TLS.", remedy)),
        (false, false) => Some(Finding::warning(
            "clients can connect without TLS, though only from the same machine.",
            remedy,
        )),
    });
    or_ok(findings, "Clients must use TLS.")
}

pub(super) fn certificates(evidence: &Evidence) -> Vec<Finding> {
    let now_s = evidence.asked_ms.end() / 1_000;
    let findings = of_nodes(evidence, |_, setup| {
        Vec::from_iter(setup.certificates.iter().filter_map(|certificate| expiry(certificate, now_s)))
    });
    or_ok(findings, format!("No certificate of a node expires within {}.", duration(EXPIRY_WARNING_S)))
}

fn expiry(certificate: &CertificateExpiry, now_s: i64) -> Option<Finding> {
    let (subject, remedy) = match &certificate.option {
        Some(option) => (
            format!("the certificate of {option}"),
            "Replace the file. The node reads it again within ten seconds.",
        ),
        None => (
            "the node's own certificate".to_owned(),
            "A node renews it by itself: check its clock and its log.",
        ),
    };
    match certificate.expiry_s.map(|expiry_s| expiry_s.saturating_sub(now_s)) {
        None => Some(Finding::unknown(format!("{subject} cannot be read."), remedy)),
        Some(..=0) => Some(Finding::problem(format!("{subject} has expired."), remedy)),
        Some(EXPIRY_WARNING_S..) => None,
        Some(left_s) => {
            let state = if left_s < EXPIRY_PROBLEM_S { State::Problem } else { State::Warning };
            Some(Finding::new(state, format!("{subject} expires in {}.", duration(left_s)), remedy))
        }
    }
}
