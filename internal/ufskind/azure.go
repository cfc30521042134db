package ufskind

// Azure is a container of Azure Blob Storage.
func Azure() Kind {
	return Kind{
		Scheme: "az", Aliases: []string{"abfs", "abfss"}, Heading: "Azure options", Options: azureOptions,
		Bucket: true, AtSign: true, StrongTags: true, MarksLinks: true, MaxKey: 1024, UTF8: true, Reserved: `\` + controls, NoFinalDot: true,
		LocatedBy:    "AZURE_STORAGE_(ACCOUNT|ACCOUNT_NAME|SERVICE_ENDPOINT|CONNECTION_STRING)$",
		AuthorizedBy: "AZURE_|IDENTITY_|MSI_",
		Spellings: []Spelling{
			{`(?:https|abfss?|az|azure)://([^/@]+?)\.(?:blob|dfs)\.([^/@]+)/([^/]+)(.*)`, "abfss://${3}@${1}.dfs.${2}${4}"},
			{`wasbs?://([^/@]+@[^/@]+?)\.blob\.(.*)`, "abfss://${1}.dfs.${2}"},
			{`(?:wasbs?|azure)://(.*)`, "az://${1}"},
		},
	}
}

func azureOptions() []Option {
	return append([]Option{
		{"account", Locates, "NAME", "storage account (from the URI, AZURE_STORAGE_CONNECTION_STRING or AZURE_STORAGE_ACCOUNT)"},
		{"endpoint", Locates, "URL", "Blob service (https://ACCOUNT.blob.core.windows.net)"},
		{"anonymous", Identifies, "BOOL", "send no credentials"},
		{"account_key_env", Identifies, "NAME", "environment variable that holds the account key"},
		{"account_key_file", Identifies | HostPath, "FILE", "file with the account key"},
		{"sas_token_env", Identifies, "NAME", "environment variable that holds a shared access signature"},
		{"sas_token_file", Identifies | HostPath, "FILE", "file with a shared access signature"},
		{"storage_class", Writes, "Hot|Cool|Cold", "access tier of written blobs (the account's)"},
	}, bucketOptions()...)
}

const controls = "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x7f"
