//! Decides at which address a bucket is reached, and whether its name goes into the host name or the path. Pure.

use rusty_s3::UrlStyle;

/// The regions of Amazon that are not below `amazonaws.com`, by how their names begin.
const DOMAINS: [(&str, &str); 2] = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];
/// Alibaba OSS and Tencent COS refuse a bucket in the path.
const HOST_STYLE_DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// Where the name of a bucket goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Addressing {
    /// In the path: HOST/BUCKET.
    Path,
    /// In the host name: BUCKET.HOST.
    Virtual,
}

/// `endpoint` is `None` for Amazon's service in the region.
pub(super) fn locate(
    name: &str,
    endpoint: Option<&str>,
    region: Option<&str>,
    asked: Option<Addressing>,
) -> Result<rusty_s3::Bucket, String> {
    let address = match (endpoint, region) {
        (Some(endpoint), _) => endpoint.to_owned(),
        (None, Some(region)) => {
            let domain = DOMAINS.iter().find(|(prefix, _)| region.starts_with(prefix)).map_or("amazonaws.com", |(_, domain)| domain);
            format!("https://s3.{region}.{domain}")
        }
        (None, None) => return Err("name the S3 service with --endpoint URL, or set AWS_REGION for Amazon's".into()),
    };
    let invalid =
        |why: &dyn std::fmt::Display| format!("cannot use bucket '{name}' at '{address}' ({why}); an endpoint is http[s]://HOST[:PORT]");
    let bucket = |style| {
        let url = address.parse().map_err(|why| invalid(&why))?;
        rusty_s3::Bucket::new(url, style, name.to_owned(), region.unwrap_or("us-east-1").to_owned()).map_err(|why| invalid(&why))
    };
    let by_path = bucket(UrlStyle::Path)?;
    let host = by_path.base_url().host_str().unwrap_or_default();
    let is_virtual = match (asked, endpoint) {
        (Some(asked), _) => asked == Addressing::Virtual,
        // Amazon's certificates cover no bucket with a dot in its name.
        (None, None) => !name.contains('.'),
        // An endpoint that names a bucket already takes the rest as a path.
        (None, Some(_)) => {
            HOST_STYLE_DOMAINS.iter().any(|domain| host.ends_with(domain)) && ["oss-", "s3.", "cos."].iter().any(|it| host.starts_with(it))
        }
    };
    if is_virtual { bucket(UrlStyle::VirtualHost) } else { Ok(by_path) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_goes_where_the_service_wants_it() {
        for (name, endpoint, region, asked, expected) in [
            ("b", None, Some("eu-west-1"), None, "https://b.s3.eu-west-1.amazonaws.com/"),
            ("a.b", None, Some("eu-west-1"), None, "https://s3.eu-west-1.amazonaws.com/a.b/"),
            ("b", None, Some("cn-north-1"), None, "https://b.s3.cn-north-1.amazonaws.com.cn/"),
            ("b", None, Some("eu-west-1"), Some(Addressing::Path), "https://s3.eu-west-1.amazonaws.com/b/"),
            ("b", Some("http://store:9000"), Some("cn-north-1"), None, "http://store:9000/b/"),
            ("b", Some("http://store:9000"), None, Some(Addressing::Virtual), "http://b.store:9000/"),
            ("b", Some("https://oss-cn-beijing.aliyuncs.com"), None, None, "https://b.oss-cn-beijing.aliyuncs.com/"),
            ("b", Some("https://cos.ap-tokyo.myqcloud.com"), None, None, "https://b.cos.ap-tokyo.myqcloud.com/"),
            ("folder", Some("https://b.cos.ap-tokyo.myqcloud.com"), None, None, "https://b.cos.ap-tokyo.myqcloud.com/folder/"),
        ] {
            assert_eq!(locate(name, endpoint, region, asked).unwrap().base_url().as_str(), expected);
        }
        assert!(locate("b", Some("http://127.0.0.1:9000"), None, Some(Addressing::Virtual)).unwrap_err().contains("cannot use bucket"));
    }
}
