package health

import (
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/security"
	"millrace/internal/text"
)

// CertificateAdvice says what to do about a certificate that is wrong or expires.
const CertificateAdvice = "millrace certs show lists the certificates, millrace certs issue makes new ones"

// CredentialsAdvice says what to do where a user has no usable certificate or token.
const CredentialsAdvice = "set security.dir to a directory with the cluster's ca.crt and this user's own certificate or token"

// checkMembersSecurity warns of members that leave a cluster open, or soon will be refused.
func (e *checker) checkMembersSecurity(members []client.MemberSecurity) {
	for _, m := range members {
		check := "security of " + m.Member
		switch {
		case len(m.Plain) > 0:
			e.Warn(check, "it serves "+strings.Join(m.Plain, ", ")+" without TLS", `give them certificates or tokens, then set security.mode = "auto"`)
		case m.Mode != security.Required:
			e.Warn(check, "it is "+m.Mode+": whoever reaches it may read everything", `give it certificates, and set security.mode = "auto"`)
		}
		if !m.Expires.IsZero() && time.Until(m.Expires) < security.WarnBefore {
			e.Warn(check, "its certificate is valid until "+text.Time(m.Expires)+" only", CertificateAdvice)
		}
	}
}
