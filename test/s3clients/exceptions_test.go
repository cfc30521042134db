package s3clients_test

// exception is an answer in which the gateway differs from the origin on purpose.
type exception struct {
	gateway string // how the summary of its answer begins
	why     string
}

// exceptions are by the request. Further ones are in no summary, since each answer has
// them:
//
//   - The owner of everything is "millrace", and a bucket was made in 1970.
//   - Keys that no tree of files can hold ("a//b", "a/../b", NUL) are in no list. To read one is
//     AccessDenied with advice.
//   - Where another under-store is bound below a bucket's path, the keys that would be there are in no
//     list, and to read one is AccessDenied with advice.
//   - A page of 1,000 names says that there are more even if there are none: the next one is empty.
//   - An object that was replaced is shown as it was until the masters' answer about it ends, by default
//     a minute, unless its old bytes are in no cache.
func exceptions() map[string]exception {
	all := map[string]exception{}
	add := func(gateway, why string, requests ...string) {
		for _, r := range requests {
			all[r] = exception{gateway, why}
		}
	}
	add("501 NotImplemented", "old versions are not cached", "GET bucket/data/ten?versionId=x")
	add("501 NotImplemented", "Millrace has grants instead", "GET bucket?acl")
	add("403", "what is not bound may exist all the same", "GET nobucket/key", "GET nobucket", "HEAD nobucket")
	add("403 AccessDenied", "the gateway has no keys, and so is read-only", "PUT bucket/new", "DELETE bucket/data/never", "POST bucket/new?uploads")
	add("304 ETag", "RFC 9110 wants ETag in a 304, and Amazon sends it",
		"GET bucket/data/ten If-None-Match: TAG", "HEAD bucket/data/ten If-None-Match: TAG",
		"GET bucket/data/ten If-None-Match: TAG If-Modified-Since: BEFORE", "HEAD bucket/data/ten If-None-Match: TAG If-Modified-Since: BEFORE")
	add("304 ETag", "headers have whole seconds, and versitygw compares with parts of them",
		"GET bucket/data/ten If-Modified-Since: THEN", "HEAD bucket/data/ten If-Modified-Since: THEN")
	add("200 ETag", "the same", "GET bucket/data/ten If-Unmodified-Since: THEN", "HEAD bucket/data/ten If-Unmodified-Since: THEN")
	add("400 InvalidArgument", "versitygw takes an encoding that Amazon refuses",
		"GET bucket?prefix=tree/&encoding-type=other", "GET bucket?list-type=2&prefix=tree/&encoding-type=other",
		"GET bucket?prefix=tree/&encoding-type=other&delimiter=/", "GET bucket?list-type=2&prefix=tree/&encoding-type=other&delimiter=/")
	return all
}
