// Package rpc is a master's gRPC server. It chains the interceptors, registers the services of
// the other packages, and implements those that only join several of them: namespace, writes,
// cluster status, the registry of workers, and backups.
//
// Every call is authorized first, and refused while this master is not in the group. Only the
// leader answers for the namespace, and only after it has confirmed that it still leads.
package rpc
