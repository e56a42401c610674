//! Handshakes over loopback TCP, with good and bad certificates.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn now_s() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_secs()).expect("a small number")
}

fn name(node: u32) -> String {
    node_name("blue", NodeId(node))
}

/// A node of the cluster "blue" that trusts `authorities`, with a certificate of the last one.
fn node(number: u32, authorities: &[&Authority]) -> NodeTls {
    let issuer = authorities.last().expect("an authority");
    with_credential(&issuer.credential(vec![name(number)], now_s()).expect("issued"), authorities)
}

fn with_credential(credential: &Credential, authorities: &[&Authority]) -> NodeTls {
    let tls = newcomer(None);
    let trusted: Vec<Vec<u8>> = authorities.iter().map(|authority| authority.certificate.clone()).collect();
    tls.set(credential, &trusted).expect("valid certificates");
    tls
}

fn newcomer(admission: Option<Admission>) -> NodeTls {
    NodeTls::new(admission, now_s()).expect("a node without a cluster")
}

fn authority() -> Authority {
    Authority::new("blue", now_s()).expect("an authority")
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let (near, far) = tokio::join!(TcpStream::connect(address), listener.accept());
    (near.expect("connects"), far.expect("accepts").0)
}

/// Connects two nodes. Returns how the accepting one sees the other, once a byte has arrived in each direction.
async fn meet(from: &NodeTls, expected: Expected, to: &NodeTls) -> io::Result<Peer> {
    let (near, far) = sockets().await;
    let calling = async {
        let mut stream = from.connect(near, &expected).await?;
        stream.write_all(&[1]).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    let answering = async {
        let (mut stream, peer) = to.accept(far).await?;
        stream.read_u8().await?;
        stream.write_all(&[2]).await?;
        stream.flush().await?;
        Ok(peer)
    };
    let (called, answered) = tokio::join!(calling, answering);
    called.and(answered)
}

#[tokio::test]
async fn nodes_of_a_cluster_recognise_each_other() {
    let authority = authority();
    let (one, two) = (node(1, &[&authority]), node(2, &[&authority]));
    let peer = meet(&one, Expected::Node(name(2)), &two).await.expect("they trust each other");
    assert!(peer.is_called(&name(1)) && !peer.is_called(&name(2)));
    let other = meet(&one, Expected::Node(name(3)), &two).await;
    assert!(other.is_err(), "node 2 cannot pass for node 3");
}

#[tokio::test]
async fn foreign_and_expired_certificates_are_refused_on_both_sides() {
    let (ours, theirs) = (authority(), authority());
    let good = node(1, &[&ours]);
    let long_ago = now_s() - i64::try_from(YEAR.as_secs()).expect("small");
    let expired = ours.credential_for(vec![name(2)], long_ago, YEAR / 2).expect("issued");
    let foreign = theirs.credential(vec![name(2)], now_s()).expect("issued");
    for bad in [expired, foreign] {
        // The bad node trusts the good one, so only its own certificate is the reason.
        let bad = with_credential(&bad, &[&ours]);
        assert!(meet(&good, Expected::Node(name(2)), &bad).await.is_err());
        assert!(meet(&bad, Expected::Node(name(1)), &good).await.is_err());
    }
}

#[tokio::test]
async fn an_invited_node_recognises_the_cluster_before_it_sends_its_secret() {
    let authority = authority();
    let member = node(1, &[&authority]);
    let invitation = Invitation::new(&authority.certificate).expect("random numbers");
    let read: Invitation = invitation.to_token().parse().expect("a valid token");
    assert!(read == invitation);
    let peer = meet(&newcomer(None), Expected::Authority(read.authority), &member).await.expect("recognised");
    assert!(!peer.has_certificate());
    let impostor = node(1, &[&self::authority()]);
    assert!(meet(&newcomer(None), Expected::Authority(read.authority), &impostor).await.is_err());
    assert!(invitation.to_token()[1..].parse::<Invitation>().is_err());
}

#[tokio::test]
async fn a_shared_secret_admits_a_node_and_identifies_the_cluster() {
    let with = |secret: &[u8]| newcomer(Some(Admission::from_secret(secret, now_s()).expect("valid")));
    let member = with(b"one secret");
    let authority = authority();
    let credential = authority.credential(vec![name(1)], now_s()).expect("issued");
    member.set(&credential, std::slice::from_ref(&authority.certificate)).expect("valid");
    let peer = meet(&with(b"one secret"), Expected::Admitted, &member).await.expect("the same secret");
    assert!(member.admits(&peer));
    assert!(meet(&with(b"another one"), Expected::Admitted, &member).await.is_err());
    let peer = meet(&newcomer(None), Expected::Anyone, &member).await.expect("may greet");
    assert!(!member.admits(&peer));
    let other = node(2, &[&authority]);
    let peer = meet(&other, Expected::Node(name(1)), &member).await.expect("a node of the cluster");
    assert!(!member.admits(&peer), "a certificate of the cluster does not admit another node");
}

#[tokio::test]
async fn nodes_that_know_only_the_old_authority_accept_certificates_of_its_successor() {
    let old = authority();
    let new = old.successor("blue", now_s()).expect("a successor");
    let (behind, ahead) = (node(1, &[&old]), node(2, &[&old, &new]));
    meet(&behind, Expected::Node(name(2)), &ahead).await.expect("accepted");
    meet(&ahead, Expected::Node(name(1)), &behind).await.expect("accepted");
    let only_new = node(3, &[&new]);
    meet(&only_new, Expected::Node(name(2)), &ahead).await.expect("accepted");
    assert!(meet(&only_new, Expected::Node(name(1)), &behind).await.is_err(), "the old authority is gone");
}

#[test]
fn a_certificate_is_due_after_half_of_its_lifetime() {
    let credential = authority().credential(vec![name(1)], now_s()).expect("issued");
    assert!(!credential.is_due(now_s()));
    assert!(credential.is_due(now_s() + 45 * 86_400));
    let read = Credential::from_pem(credential.to_pem().as_bytes(), credential.to_pem().as_bytes());
    assert!(read.expect("valid").certificates().eq(credential.certificates()));
}

#[tokio::test]
async fn a_secret_admits_nodes_whenever_the_member_has_started() {
    let admission = |now_s| Some(Admission::from_secret(b"one secret", now_s).expect("valid"));
    let joining = newcomer(admission(now_s()));
    for years in [-30, 30] {
        let member = newcomer(admission(now_s() + years * YEAR.as_secs().cast_signed()));
        assert!(member.admits(&meet(&joining, Expected::Admitted, &member).await.expect("the same secret")));
    }
}

#[tokio::test]
async fn certificates_from_a_clock_that_was_ahead_are_valid() {
    for then_s in [now_s() + YEAR.as_secs().cast_signed(), i64::MAX / 1000] {
        let old = Authority::new("blue", then_s).expect("an authority");
        let new = old.successor("blue", then_s).expect("a successor");
        let wrong = with_credential(&new.credential(vec![name(2)], then_s).expect("issued"), &[&old, &new]);
        meet(&node(1, &[&old]), Expected::Node(name(2)), &wrong).await.expect("accepted");
        assert!([0, now_s(), then_s].into_iter().all(|time_s| !new.is_due(time_s)));
    }
}

#[tokio::test]
async fn an_authority_of_an_earlier_release_is_renewed_with_its_key() {
    const IN_2027_S: i64 = 1_800_000_000;
    for (year, is_due) in [(1970, true), (2016, true), (2026, false), (2028, true)] {
        let old = crate::authority::tests::former_authority(year);
        let new = old.renewed(IN_2027_S).expect("renewed");
        assert_eq!((old.is_due(IN_2027_S), new.is_due(IN_2027_S)), (is_due, false));
        meet(&node(1, &[&old]), Expected::Node(name(2)), &node(2, &[&new])).await.expect("accepted");
    }
}

#[tokio::test]
async fn an_expired_certificate_of_the_operator_is_replaced_without_a_restart() {
    let (folder, operator) = (tempfile::tempdir().expect("a folder"), authority());
    let (own, trusted) = (folder.path().join("own"), folder.path().join("trusted"));
    std::fs::write(&trusted, certificates_to_pem(&[&operator.certificate])).expect("written");
    let admission = |issued_s| {
        write(&own, &operator.credential(vec!["db".to_owned()], issued_s).expect("issued"));
        Admission::from_files(&own, &own, &trusted).expect("signed")
    };
    let (member, joining) = (newcomer(Some(admission(0))), newcomer(Some(admission(now_s()))));
    assert!(meet(&joining, Expected::Admitted, &member).await.is_err());
    member.set_admission(admission(now_s())).expect("valid");
    assert!(member.admits(&meet(&joining, Expected::Admitted, &member).await.expect("accepted")));
}

#[tokio::test]
async fn a_node_of_an_earlier_release_is_accepted_with_a_certificate_from_the_future() {
    let (ours, theirs) = (authority(), authority());
    for (issuer, is_accepted) in [(&ours, true), (&theirs, false)] {
        let credential = crate::authority::tests::former_credential(issuer, name(2), 2200);
        let (new, old) = (node(1, &[&ours]), with_credential(&credential, &[&ours]));
        assert_eq!(meet(&new, Expected::Node(name(2)), &old).await.is_ok(), is_accepted);
        assert_eq!(meet(&old, Expected::Node(name(1)), &new).await.is_ok(), is_accepted);
    }
}

fn write(path: &Path, credential: &Credential) {
    std::fs::write(path, credential.to_pem()).expect("written");
}

/// Connects a client to a server. Returns how the server sees it.
async fn serve(acceptor: &ClientAcceptor, client: Option<&Connector>) -> io::Result<Accepted> {
    let (mut near, far) = sockets().await;
    let calling = async {
        match client {
            Some(client) => {
                let mut stream = client.connect("localhost", near).await?;
                stream.write_all(&[1]).await?;
                stream.flush().await?;
                stream.read_u8().await
            }
            None => {
                near.write_all(&[0x16, 3, 9, 0]).await?;
                near.read_u8().await
            }
        }
    };
    let answering = async {
        let mut accepted = acceptor.accept(far).await?;
        accepted.stream.write_all(&[2]).await?;
        accepted.stream.flush().await?;
        Ok(accepted)
    };
    let (called, answered) = tokio::join!(calling, answering);
    called.and(answered)
}

#[tokio::test]
async fn clients_are_served_with_certificates_from_files_that_may_change() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name);
    let (first, second) = (authority(), authority());
    let issue = |by: &Authority| by.credential(vec!["localhost".to_owned()], now_s()).expect("issued");
    write(&path("server.pem"), &issue(&first));
    write(&path("client.pem"), &issue(&first));
    std::fs::write(path("ca.pem"), certificates_to_pem(&[&first.certificate])).expect("written");
    let files = AcceptorFiles {
        credential: Some((path("server.pem"), path("server.pem"))),
        authorities: Some(path("ca.pem")),
    };
    let acceptor = ClientAcceptor::new(files.clone(), false).expect("valid files");
    let anonymous = ConnectorOptions { ca_file: Some(path("ca.pem")), ..ConnectorOptions::default() };
    let known = ConnectorOptions { certificate_key_file: Some(path("client.pem")), ..anonymous.clone() };
    let connector = |options: &ConnectorOptions| Connector::new(options.clone()).expect("valid files");

    assert!(serve(&acceptor, Some(&connector(&anonymous))).await.expect("served").certificate.is_none());
    assert!(serve(&acceptor, Some(&connector(&known))).await.expect("served").certificate.is_some());
    assert!(!serve(&acceptor, None).await.expect("served").stream.is_tls());
    let strict = ClientAcceptor::new(files, true).expect("valid files");
    assert!(serve(&strict, None).await.is_err(), "TLS is required");

    assert!(!acceptor.reload().expect("unchanged"));
    std::fs::write(path("server.pem"), "nonsense").expect("written");
    assert!(acceptor.reload().is_err());
    serve(&acceptor, Some(&connector(&anonymous))).await.expect("the old certificate is still in use");
    write(&path("server.pem"), &issue(&second));
    assert!(acceptor.reload().expect("valid again"));
    assert!(serve(&acceptor, Some(&connector(&anonymous))).await.is_err(), "another authority signed it");
    let trusting = ConnectorOptions { allow_invalid_certificates: true, ..anonymous };
    serve(&acceptor, Some(&connector(&trusting))).await.expect("anything is accepted");
}

/// Strict verification (RFC 5280, sections 4.2.1.1 and 4.2.1.2) finds the issuer of a certificate by these.
#[test]
fn every_certificate_names_its_own_key_and_that_of_its_issuer() {
    use x509_parser::extensions::ParsedExtension;
    let identifiers = |der: &[u8]| {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).expect("valid");
        let (mut own, mut issuer) = (None, None);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => own = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    issuer = id.key_identifier.as_ref().map(|id| id.0.to_vec())
                }
                _ => {}
            }
        }
        (
            (parsed.subject().to_string(), own.expect("its own key")),
            issuer.map(|key| (parsed.issuer().to_string(), key)),
        )
    };
    let old = authority();
    let new = old.successor("another name", now_s()).expect("a successor");
    let new = old.endorse(Authority { endorsement: None, ..new }, now_s()).expect("endorsed again");
    let chain = new.issue(vec![name(1)], &new_key_pair().expect("a key").1, now_s()).expect("issued");
    let [leaf, endorsement, root] = [0, 1, 2].map(|position| identifiers(&chain[position]));
    assert_eq!(leaf.1.as_ref(), Some(&root.0));
    assert_eq!(endorsement, (root.0, Some(identifiers(&old.certificate).0)));
}
