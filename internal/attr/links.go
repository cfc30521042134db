package attr

// Trust says when masters follow a symbolic link. Mounts leave all links to the kernel.
type Trust uint8

// The levels of trust.
const (
	// Trusted links are authorized by their own path: their maker had the right to all that they can reach.
	Trusted Trust = iota
	// Unverified links are of unknown origin, and are authorized by their target.
	Unverified
	// Inert links are never followed: they may lead out of their maker's grants.
	Inert
)

// Origin is what the copy of a symbolic link inherits. That of a trusted link is the path at which
// its under-store is bound, because the trust holds only there. A link that is no copy has none.
type Origin string

// The origins that are no paths.
const (
	UnknownOrigin Origin = "unknown"
	InertOrigin   Origin = "inert"
)

// Origin returns that of a link in the under-store bound at root.
func (t Trust) Origin(root string) Origin {
	switch t {
	case Trusted:
		return Origin(root)
	case Unverified:
		return UnknownOrigin
	default:
		return InertOrigin
	}
}

// Or returns the origin of a link that may have either of two.
func (o Origin) Or(other Origin) Origin {
	switch {
	case o == other:
		return o
	case o == InertOrigin || other == InertOrigin:
		return InertOrigin
	default:
		return UnknownOrigin
	}
}
