package ufskind

// HDFS is a directory of a Hadoop cluster.
func HDFS() Kind {
	return Kind{
		Scheme: "hdfs", Heading: "HDFS options", Options: hdfsOptions,
		FileSystem: true, OwnOrder: true, UTF8: true, Reserved: ":",
	}
}

func hdfsOptions() []Option {
	return []Option{
		{"namenodes", Locates, "HOST:PORT,...", "all NameNodes of an HA cluster (from the URI and HADOOP_CONF_DIR)"},
		{"user", Identifies, "NAME", "HDFS user (HADOOP_USER_NAME, else the process's user)"},
		{"conf_dir", Locates | HostPath, "DIR", "directory with core-site.xml and hdfs-site.xml (HADOOP_CONF_DIR)"},
		{"keytab", Identifies | HostPath, "FILE", "keytab file; enables Kerberos, and needs principal"},
		{"principal", Identifies, "NAME@REALM", "Kerberos principal in the keytab"},
		{"krb5_conf", HostPath, "FILE", "Kerberos configuration (KRB5_CONFIG, else /etc/krb5.conf)"},
		{"namenode_principal", Tunes, "NAME/HOST", "Kerberos principal of the NameNodes (as configured, else nn/_HOST)"},
		{"use_hostname", Tunes, "BOOL", "connect to DataNodes by host name instead of IP address (as configured)"},
		{"datanode_timeout", Tunes, "DURATION", "how long to wait for data from a DataNode (2s)"},
		{"namenode_timeout", Tunes, "DURATION", "timeout of a NameNode call (5s)"},
		{"clients", Tunes, "NUMBER", "connections to the NameNode (4)"},
	}
}
