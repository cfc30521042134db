package security

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha1" //nolint:gosec // the protocol's HMAC
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"regexp"
)

// tokenPrefix lets scanners for leaked secrets find a token.
const tokenPrefix = "millrace_"

var validToken = regexp.MustCompile(`^` + tokenPrefix + `[0-9a-f]{64}$`)

// NewToken returns 256 random bits as a token.
func NewToken() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // it never fails
	return tokenPrefix + hex.EncodeToString(b[:])
}

// HashToken returns what the masters keep of a token.
func HashToken(token string) string { return Fingerprint([]byte(token)) }

// S3SigningKey derives the key by which AWS Signature Version 4 signs requests to S3 on one
// day, YYYYMMDD, in one region. The secret cannot be had back from it.
func S3SigningKey(secret, day, region string) []byte {
	key := []byte("AWS4" + secret)
	for _, part := range []string{day, region, "s3", "aws4_request"} {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return key
}

// IsS3SignatureV2 reports whether signature, in base64, is that of text in AWS Signature Version 2.
func IsS3SignatureV2(secret, text, signature string) bool {
	mac := hmac.New(sha1.New, []byte(secret))
	mac.Write([]byte(text))
	return hmac.Equal([]byte(base64.StdEncoding.EncodeToString(mac.Sum(nil))), []byte(signature))
}
