package main

import (
	"fmt"
	"strings"

	"millrace/ufs"
)

// ufsOption is one --ufs-opt, for the help. docs/ufs.md says more.
type ufsOption struct{ key, value, text string }

// ufsOptions are those of all kinds of under-stores, those of S3, and those of
// HDFS.
func ufsOptions() (all, s3, hdfs []ufsOption) {
	all = []ufsOption{
		{"freshness", "ttl|never|always", "revalidate cached metadata after the ttl, never, or always (ttl)"},
		{"ttl", "DURATION", "lifetime of cached metadata with freshness=ttl (60s)"},
		{"sync_interval", "DURATION", "run `millrace sync` on the whole under-store at this interval (never)"},
		{"block_size", "SIZE", "size of the blocks that files are divided into (64MiB)"},
		{"placement", "local|spread", "local also keeps replicas on the reading hosts; spread does not (local)"},
		{"verify", "once|always", "when to verify the checksum of a cached page (once)"},
		{"write", "read-only|through|back", "whether files may be changed, and whether a close waits for the under-store or only for the workers (read-only)"},
		{"read_ahead", "on|off", "whether data and listings are fetched before readers ask for them (on)"},
		{"max_bandwidth", "SIZE[/s]", "data rate limit for each process (no limit)"},
		{"max_requests", "NUMBER[/s]", "request rate limit for each process (no limit)"},
	}
	s3 = []ufsOption{
		{"endpoint", "URL", "S3 server, as http(s)://HOST[:PORT] (AWS_ENDPOINT_URL, else AWS)"},
		{"region", "NAME", "AWS region (from the AWS environment, else us-east-1)"},
		{"path_style", "BOOL", "use path-style instead of virtual-hosted addressing (depends on the endpoint)"},
		{"anonymous", "BOOL", "do not sign requests"},
		{"profile", "NAME", "profile in the AWS configuration files"},
		{"credentials_file", "FILE", "file with keys, in the format of ~/.aws/credentials"},
		{"access_key_env", "NAME", "environment variable that holds the access key"},
		{"secret_key_env", "NAME", "environment variable that holds the secret key"},
		{"session_token_env", "NAME", "environment variable that holds the session token"},
		{"requester_pays", "BOOL", "for Requester Pays buckets"},
		{"sse_c_key_file", "FILE", "file with the SSE-C key"},
		{"sse_c_key_env", "NAME", "environment variable that holds the SSE-C key, in base64"},
		{"connections", "NUMBER", "idle connections to keep open (512)"},
		{"attributes", "ignore|strict", "whether chmod, chown and utimes do nothing or are refused (ignore)"},
		{"abort_uploads_after", "DURATION", "abort any program's incomplete multipart uploads at this age; 0: never (only Millrace's, after 7 days)"},
		{"sse", "AES256|aws:kms|aws:kms:dsse", "server-side encryption of written objects (that of the replaced object, else the bucket's)"},
		{"sse_kms_key", "ID", "KMS key for server-side encryption"},
		{"storage_class", "NAME", "storage class of written objects (the server's default)"},
		{"acl", "NAME", "canned ACL of written objects"},
		{"tags", "KEY=VALUE&...", "tags of written objects, URL-encoded"},
	}
	hdfs = []ufsOption{
		{"namenodes", "HOST:PORT,...", "all NameNodes of an HA cluster (from the URI and HADOOP_CONF_DIR)"},
		{"user", "NAME", "HDFS user (HADOOP_USER_NAME, else the process's user)"},
		{"conf_dir", "DIR", "directory with core-site.xml and hdfs-site.xml (HADOOP_CONF_DIR)"},
		{"keytab", "FILE", "keytab file; enables Kerberos, and needs principal"},
		{"principal", "NAME@REALM", "Kerberos principal in the keytab"},
		{"krb5_conf", "FILE", "Kerberos configuration (KRB5_CONFIG, else /etc/krb5.conf)"},
		{"namenode_principal", "NAME/HOST", "Kerberos principal of the NameNodes (as configured, else nn/_HOST)"},
		{"use_hostname", "BOOL", "connect to DataNodes by host name instead of IP address (as configured)"},
		{"datanode_timeout", "DURATION", "how long to wait for data from a DataNode (2s)"},
		{"namenode_timeout", "DURATION", "timeout of a NameNode call (5s)"},
		{"clients", "NUMBER", "connections to the NameNode (4)"},
	}
	return all, s3, hdfs
}

// writeBackOptions are those that count only with write=back.
func writeBackOptions() []ufsOption {
	return []ufsOption{
		{"copies", "1|2|3", "how many workers keep each byte until it is uploaded (3, or as many hosts as there are)"},
		{"pending_limit", "SIZE", "pending data at which writers wait, and then fail (no limit)"},
		{"markers", "PATTERN,...", "names that are uploaded after all that was closed before them (" + ufs.DefaultMarkers + ")"},
	}
}

// nativeOptions are those of a native under-store.
func nativeOptions() []ufsOption {
	return []ufsOption{
		{"copies", "1|2|3", "how many workers keep each byte (3, or as many hosts as there are when it is bound)"},
		{"encode_after", "DURATION|never", "when unchanged data is erasure-coded, if there are six hosts (168h)"},
		{"quota_bytes", "SIZE", "how much its files may hold, without their holes (no limit)"},
		{"quota_inodes", "NUMBER", "how many files and directories it may have (no limit)"},
	}
}

// ufsOptionsHelp is the list of all options with their defaults.
func ufsOptionsHelp() string {
	var b strings.Builder
	all, s3, hdfs := ufsOptions()
	for _, group := range []struct {
		title string
		list  []ufsOption
	}{
		{"Options of all under-stores (defaults in parentheses):", all},
		{"Options of write=back:", writeBackOptions()},
		{"S3 options:", s3},
		{"HDFS options:", hdfs},
		{"Options of native:, which is writable by default, and has no freshness, ttl, sync_interval or rate limits:", nativeOptions()},
	} {
		fmt.Fprintf(&b, "\n%s\n", group.title)
		for _, o := range group.list {
			fmt.Fprintf(&b, "  %-31s %s\n", o.key+"="+o.value, o.text)
		}
	}
	return strings.TrimSuffix(b.String(), "\n")
}
