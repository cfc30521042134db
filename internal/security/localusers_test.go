package security

import (
	"testing"

	"google.golang.org/grpc/metadata"

	"millrace/internal/access"
)

func TestAForwardedUserGainsNothing(t *testing.T) {
	root, ann := access.LocalUser{Name: "uid:0", Level: access.Admin}, access.LocalUser{Name: "uid:7", Level: access.Load}
	gateway, client := Identity{Role: Gateway, Name: "gw"}, Identity{Role: Client, Name: "c"}
	for _, tc := range []struct {
		caller Caller
		names  access.LocalUser
		want   Caller
	}{
		{Caller{User: root}, ann, Caller{User: ann}},
		{Caller{}, ann, Caller{User: ann}},
		{Caller{User: root}, access.LocalUser{}, Caller{User: access.LocalUser{Level: access.Admin}}},
		{Caller{}, access.LocalUser{Name: "admin/\xff"}, Caller{User: access.LocalUser{Name: "admin??"}}},
		{Caller{User: ann}, root, Caller{User: ann}},
		{Caller{User: ann}, access.LocalUser{}, Caller{User: ann}},
		{Caller{User: ann}, access.LocalUser{Level: 200}, Caller{User: ann}},
		{Caller{Identity: gateway, User: ann}, access.LocalUser{Name: "bob"}, Caller{Identity: gateway, User: ann, For: "bob"}},
		{Caller{Identity: client, User: ann}, access.LocalUser{Name: "bob"}, Caller{Identity: client, User: ann}},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.New(Transport{}.addUserHeaders(withUser(t.Context(), tc.names), nil)))
		got := forwarded(ctx, tc.caller)
		if got.Maker = nil; got != tc.want {
			t.Errorf("%+v names %+v: %+v, want %+v", tc.caller, tc.names, got, tc.want)
		}
	}
}

func TestForwardedAccount(t *testing.T) {
	ann, bob := access.DecodeAccount("w1,10,20"), access.DecodeAccount("2,30")
	for name, tc := range map[string]struct {
		peer        access.LocalUser
		names, want *access.Account
	}{
		"a gateway on another host": {access.LocalUser{}, ann, ann},
		"root's gateway":            {access.LocalUser{Level: access.Admin}, bob, bob},
		"a user for another":        {access.LocalUser{Level: access.Write, Account: ann}, bob, access.Nobody()},
		"a user with more groups":   {access.LocalUser{Level: access.Load, Account: bob}, access.DecodeAccount("w2,0"), bob},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.New(Transport{}.addUserHeaders(access.WithAccount(t.Context(), tc.names), nil)))
		if got := forwarded(ctx, Caller{User: tc.peer}).User.Rights().Account.Encode(); got != tc.want.Encode() {
			t.Errorf("%s: %q, want %q", name, got, tc.want.Encode())
		}
	}
}
