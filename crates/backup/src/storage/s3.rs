//! Files in a bucket of S3, or of a server that speaks its protocol. The server must obey `If-None-Match`.
//!
//! Always holds: no metadata service is asked for credentials unless the operator has said so.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};

use super::Storage;
use crate::{Error, Result};

/// How long one request may take. A file has a few MiB.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);
/// The variables by which a platform tells a process where to ask for credentials.
const PLATFORM_VARIABLES: [&str; 6] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// See the module's comment.
pub struct Bucket {
    store: AmazonS3,
    prefix: String,
    url: String,
}

/// How a bucket is reached.
pub struct BucketOptions {
    /// The URL of a server other than Amazon's.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
    /// Who signs the requests.
    pub credentials: Credentials,
}

/// Who signs the requests.
pub enum Credentials {
    /// A key.
    Key {
        /// Its id.
        id: String,
        /// Its secret.
        secret: String,
        /// The token of a temporary key.
        token: Option<String>,
    },
    /// The role of the machine, the container or the pod, whose keys a metadata service has.
    Platform,
}

impl Bucket {
    /// The files under `s3://BUCKET/PREFIX`. Sends nothing yet.
    pub fn new(url: &str, options: BucketOptions) -> Result<Bucket> {
        let invalid =
            |reason: &dyn ToString| Error::Refused(format!("{url} cannot be used: {}", reason.to_string()));
        let path = url.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if bucket.is_empty()
            || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        {
            return Err(invalid(&"write s3://BUCKET/PREFIX"));
        }
        let prefix = Path::parse(prefix).map_err(|error| invalid(&error))?.to_string();
        let endpoint = options.endpoint.as_deref().map(reqwest::Url::parse).transpose().ok();
        let endpoint =
            endpoint.filter(|url| url.as_ref().is_none_or(|url| matches!(url.scheme(), "http" | "https")));
        let endpoint =
            endpoint.ok_or_else(|| invalid(&"the endpoint must begin with https:// or http://"))?;
        let is_plain = endpoint.as_ref().is_some_and(|url| url.scheme() == "http");
        tls::install_provider();
        let client = ClientOptions::new().with_timeout(REQUEST_TIME_MAX).with_allow_http(is_plain);
        let retry =
            RetryConfig { max_retries: 8, retry_timeout: Duration::from_secs(60), ..RetryConfig::default() };
        let mut builder =
            AmazonS3Builder::new().with_bucket_name(bucket).with_client_options(client).with_retry(retry);
        let mut settings = vec![
            (AmazonS3ConfigKey::Endpoint, endpoint.map(String::from)),
            (AmazonS3ConfigKey::Region, options.region),
        ];
        match options.credentials {
            Credentials::Key { id, secret, token } => settings.extend([
                (AmazonS3ConfigKey::AccessKeyId, Some(id)),
                (AmazonS3ConfigKey::SecretAccessKey, Some(secret)),
                (AmazonS3ConfigKey::Token, token),
            ]),
            Credentials::Platform => settings.extend(
                PLATFORM_VARIABLES
                    .iter()
                    .filter_map(|name| Some((name.to_lowercase().parse().ok()?, std::env::var(name).ok()))),
            ),
        }
        for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            // The library panics on what a header cannot have.
            if !value.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(invalid(&format!("{} has spaces or special characters", key.as_ref())));
            }
            builder = builder.with_config(key, value);
        }
        let store = builder.with_disable_bulk_delete(true).build().map_err(|error| invalid(&error))?;
        Ok(Bucket { store, prefix, url: url.trim_end_matches('/').to_owned() })
    }

    fn path(&self, name: &str) -> Result<Path> {
        Path::parse(format!("{}/{name}", self.prefix)).map_err(|error| Error::damaged(name, error))
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let (first, last) = (error.to_string(), causes.last().map(ToString::to_string).unwrap_or_default());
        let reason = if first.contains(&last) { first } else { format!("{first}: {last}") };
        Error::Storage(format!("{}/{name} cannot be {verb}: {reason}", self.url))
    }
}

impl Storage for Bucket {
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        async move {
            let path = self.path(name)?;
            match async { self.store.get(&path).await?.bytes().await }.await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                read => read.map(Some).map_err(|error| self.failed("read", name, &error)),
            }
        }
        .boxed()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool>> {
        async move {
            match self.store.put_opts(&self.path(name)?, bytes.clone().into(), PutMode::Create.into()).await {
                // An earlier attempt may have written it, and lost its reply.
                Err(object_store::Error::AlreadyExists { .. }) => Ok(self.read(name).await? == Some(bytes)),
                written => written.map(|_| true).map_err(|error| self.failed("written", name, &error)),
            }
        }
        .boxed()
    }

    fn replace<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>> {
        async move {
            let written = self.store.put(&self.path(name)?, bytes.into()).await;
            written.map(drop).map_err(|error| self.failed("written", name, &error))
        }
        .boxed()
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        async move {
            match self.store.delete(&self.path(name)?).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                removed => removed.map_err(|error| self.failed("removed", name, &error)),
            }
        }
        .boxed()
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>>> {
        async move {
            let listed = match after.is_empty() {
                true => self.store.list(Some(&self.path(folder)?)),
                false => self.store.list_with_offset(Some(&self.path(folder)?), &self.path(after)?),
            };
            let named = listed.map_ok(|file| {
                (format!("{folder}/{}", file.location.filename().unwrap_or_default()), file.size)
            });
            let mut files: Vec<_> =
                named.try_collect().await.map_err(|error| self.failed("listed", folder, &error))?;
            files.sort();
            Ok(files)
        }
        .boxed()
    }
}
