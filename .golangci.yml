# golangci-lint v2: the binary is pinned in etc/tools/golangci-lint and built
# by `make lint`. Change a rule here, with its reason, rather than scatter
# exceptions: a nolint comment is for one line that is right in spite of the
# rule, and must say why.
version: "2"

run:
  timeout: 45m # in .ci/run it yields to the tests, which take long on a new machine
  tests: true
  build-tags: [fullflow, k8s, posix]
  modules-download-mode: readonly
  relative-path-mode: gomod

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable:
    - bodyclose
    - containedctx
    - contextcheck
    - cyclop
    - depguard
    - durationcheck
    - errcheck
    - errname
    - errorlint
    - exhaustive
    - fatcontext
    - forbidigo
    - funlen
    - gochecknoglobals
    - gochecknoinits
    - gocritic
    - gosec
    - govet
    - iface
    - importas
    - ineffassign
    - interfacebloat
    - intrange
    - makezero
    - misspell
    - modernize
    - musttag
    - nakedret
    - nilerr
    - noctx
    - nolintlint
    - perfsprint
    - predeclared
    - reassign
    - recvcheck
    - revive
    - sloglint
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - usetesting
    - wastedassign

  settings:
    cyclop:
      max-complexity: 18

    funlen:
      lines: 100
      statements: -1 # lines say enough
      ignore-comments: true

    interfacebloat:
      max: 8

    nakedret:
      max-func-lines: 15

    # The import directions of the house. Only what is written under `allow`
    # is open to a folder; internal/deptest holds the same table against
    # `go list`, so that the two cannot drift apart unseen.
    depguard:
      rules:
        everywhere:
          list-mode: lax
          files: ["$all"]
          deny:
            - {pkg: "log$", desc: "log/slog, with the logger passed in"}
            - {pkg: "math/rand$", desc: math/rand/v2}
            - {pkg: "io/ioutil", desc: io and os}
            - {pkg: "golang.org/x/exp", desc: the standard library has it}
            - {pkg: "github.com/pkg/errors", desc: errors and internal/errs}
            - {pkg: "github.com/stretchr/testify", desc: testing and go-cmp}
            - {pkg: "github.com/hashicorp/go-multierror", desc: errors.Join}
        raft-only-in-the-master:
          list-mode: lax
          files: ["**/*.go", "!**/cachemaster/**", "!**/test/**"]
          deny:
            - {pkg: github.com/hashicorp/raft, desc: Raft is the business of cachemaster}
            - {pkg: go.etcd.io/bbolt, desc: bbolt is the business of cachemaster}
        aws-only-in-s3fs:
          list-mode: lax
          files: ["**/*.go", "!**/ufs/s3fs/**", "!**/ufs/ufstest/**", "!**/internal/testenv/**", "!**/bench/**", "!**/test/**"]
          deny:
            - {pkg: github.com/aws, desc: the AWS SDK is the business of ufs/s3fs}
        azure-only-in-azurefs:
          list-mode: lax
          files: ["**/*.go", "!**/ufs/azurefs/**", "!**/internal/testenv/**"]
          deny:
            - {pkg: github.com/Azure, desc: the Azure SDK is the business of ufs/azurefs}
        google-only-in-gcsfs:
          list-mode: lax
          files: ["**/*.go", "!**/ufs/gcsfs/**"]
          deny:
            - {pkg: cloud.google.com, desc: Google's credentials are the business of ufs/gcsfs}
        hdfs-only-in-hdfsfs:
          list-mode: lax
          files: ["**/*.go", "!**/ufs/hdfsfs/**", "!**/internal/testenv/**", "!**/test/**"]
          deny:
            - {pkg: github.com/colinmarc/hdfs, desc: the HDFS client is the business of ufs/hdfsfs}
            - {pkg: github.com/jcmturner, desc: Kerberos is the business of ufs/hdfsfs}
        go-fuse-only-in-fuse:
          list-mode: lax
          files: ["**/*.go", "!**/fuse/**", "!**/internal/testenv/**", "!**/bench/barefuse/**", "!**/test/**"]
          deny:
            - {pkg: github.com/hanwen/go-fuse, desc: the kernel protocol is the business of fuse}
        test-helpers-stay-in-tests:
          list-mode: lax
          files: ["**/*.go", "!$test", "!**/internal/testenv/**", "!**/internal/testsum/**", "!**/ufs/ufstest/**", "!**/bench/**", "!**/test/**"]
          deny:
            - {pkg: millrace/internal/testmode, desc: for tests}
            - {pkg: millrace/internal/testenv, desc: for tests and the demo}
            - {pkg: millrace/ufs/ufstest, desc: for tests}
        block:
          list-mode: lax
          files: ["**/block/**"]
          deny: [{pkg: millrace, desc: block is the bottom of the house}]
          allow: [millrace/block$, millrace/internal/]
        rule:
          list-mode: lax
          files: ["${config-path}/rule/**"]
          deny: [{pkg: millrace, desc: rule knows paths and sizes}]
          allow: [millrace/rule$, millrace/internal/]
        api:
          list-mode: lax
          files: ["**/api/**"]
          deny: [{pkg: millrace, desc: api is messages and their translation}]
          allow: [millrace/api$, millrace/api/wire$, millrace/block$, millrace/internal/access$, millrace/internal/attr$, millrace/internal/filelock$, millrace/internal/s3call$, millrace/internal/session$]
        blockio:
          list-mode: lax
          files: ["**/blockio/**"]
          deny: [{pkg: millrace, desc: blockio knows handles and ranges}]
          allow: [millrace/blockio, millrace/block$, millrace/internal/]
        ufs:
          list-mode: lax
          files: ["**/ufs/**"]
          deny: [{pkg: millrace, desc: under-stores know block alone}]
          allow: [millrace/ufs, millrace/block$, millrace/internal/]
        durable:
          list-mode: lax
          files: ["**/durable/**"]
          deny: [{pkg: millrace, desc: durable knows block and the messages of api}]
          allow: [millrace/durable, millrace/api, millrace/block$, millrace/internal/, millrace/test/disk$]
        tier:
          list-mode: lax
          files: ["**/tier/**", "!$test"]
          deny: [{pkg: millrace, desc: tier knows block and rule alone}]
          allow: [millrace/tier, millrace/rule$, millrace/block$, millrace/internal/]
        tier-tests:
          list-mode: lax
          files: ["**/tier/**/*_test.go", "**/tier/*_test.go"]
          deny: [{pkg: millrace, desc: tier knows block and rule alone}]
          allow: [millrace/tier, millrace/rule$, millrace/block$, millrace/internal/, millrace/test/disk$]
        loadjob:
          list-mode: lax
          files: ["**/loadjob/**"]
          deny: [{pkg: millrace, desc: loadjob knows the under-store interface and block}]
          allow: [millrace/loadjob, millrace/ufs$, millrace/block$, millrace/internal/]
        cacheworker:
          list-mode: lax
          files: ["**/cacheworker/**", "!$test"]
          deny: [{pkg: millrace, desc: master and worker meet in api and block}]
          allow: [millrace/cacheworker, millrace/durable, millrace/tier, millrace/ufs$, millrace/loadjob, millrace/blockio, millrace/api, millrace/rule$, millrace/block$, millrace/internal/]
        cacheworker-tests:
          list-mode: lax
          files: ["**/cacheworker/**/*_test.go", "**/cacheworker/*_test.go"]
          deny: [{pkg: millrace, desc: tests of whole clusters are in test}]
          allow: [millrace/cacheworker, millrace/durable, millrace/tier, millrace/ufs, millrace/loadjob, millrace/blockio, millrace/api, millrace/rule$, millrace/block$, millrace/internal/]
        cachemaster:
          list-mode: lax
          files: ["**/cachemaster/**", "!$test"]
          deny: [{pkg: millrace, desc: master and worker meet in api and block}]
          allow: [millrace/cachemaster, millrace/loadjob, millrace/ufs$, millrace/api, millrace/rule$, millrace/block$, millrace/internal/]
        names-without-raft-and-grpc:
          list-mode: lax
          files: ["**/cachemaster/namespace/**"]
          deny:
            - {pkg: google.golang.org/grpc, desc: how an answer travels is the business of cachemaster}
            - {pkg: google.golang.org/protobuf, desc: the same}
            - {pkg: millrace/api, desc: the same}
            - {pkg: millrace/internal/rpc, desc: the same}
            - {pkg: github.com/hashicorp/raft, desc: who leads is the business of cachemaster}
            - {pkg: millrace/cachemaster$, desc: it is a user of namespace}
        cachemaster-tests:
          list-mode: lax
          files: ["**/cachemaster/**/*_test.go", "**/cachemaster/*_test.go"]
          deny: [{pkg: millrace, desc: tests of whole clusters are in test}]
          allow: [millrace/cachemaster, millrace/loadjob, millrace/ufs, millrace/api, millrace/rule$, millrace/block$, millrace/internal/, millrace/test/disk$]
        client:
          list-mode: lax
          files: ["**/client/**", "!**/client/outside_test.go"] # that starts a cluster for the examples
          deny: [{pkg: millrace, desc: "the SDK depends on no Raft, AWS SDK or HDFS"}]
          allow: [millrace/client, millrace/api, millrace/blockio, millrace/block$, millrace/internal/]
        gateway:
          list-mode: lax
          files: ["**/gateway/**"]
          deny: [{pkg: millrace, desc: gateways are users of the SDK}]
          allow: [millrace/gateway, millrace/client, millrace/block$, millrace/internal/]
        launch:
          list-mode: lax
          files: ["${config-path}/launch/**"] # a checkout may be called launch, too
          deny: [{pkg: millrace, desc: launch starts roles and knows no command line}]
          allow: [millrace/launch, millrace/csi, millrace/fuse$, millrace/gateway/, millrace/client$, millrace/cachemaster$, millrace/cacheworker$, millrace/tier$, millrace/ufs, millrace/api$, millrace/block$, millrace/internal/]
        csi:
          list-mode: lax
          files: ["${config-path}/csi/**"]
          deny: [{pkg: millrace, desc: the CSI driver is a user of the SDK and the mount}]
          allow: [millrace/csi, millrace/fuse$, millrace/client$, millrace/internal/]
        fuse:
          list-mode: lax
          files: ["**/fuse/**"]
          deny: [{pkg: millrace, desc: the mount is a user of the SDK}]
          allow: [millrace/fuse, millrace/client, millrace/block$, millrace/internal/]
        internal:
          list-mode: lax
          files: ["${config-path}/internal/**", "!**/internal/rpcconn/**", "!**/internal/rpcerr/**", "!**/internal/longcall/**", "!**/internal/leader/**", "!**/internal/testenv/**"]
          deny: [{pkg: millrace, desc: internal imports no other top folder}]
          allow: [millrace/internal/]
        internal-grpc:
          list-mode: lax
          files: ["**/internal/rpcconn/**", "**/internal/rpcerr/**", "**/internal/longcall/**", "**/internal/leader/**"]
          deny: [{pkg: millrace, desc: of the other top folders they know only api}]
          allow: [millrace/internal/, millrace/api$]

    errcheck:
      check-type-assertions: false
      exclude-functions:
        # Writing a report for a human: its reader sees that it is cut.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # An HTTP answer whose reader went away.
        - (net/http.ResponseWriter).Write
        # Closing what was only read or talked to; a file that was written is
        # an *os.File, and its Close counts unless it is deferred.
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*google.golang.org/grpc.ClientConn).Close

    errorlint:
      errorf: true
      asserts: true
      comparison: true

    exhaustive:
      default-signifies-exhaustive: true

    forbidigo:
      analyze-types: true
      forbid:
        - {pattern: '^(print|println)$', msg: write to the writer that was passed in}
        - {pattern: '^fmt\.Print(f|ln)?$', msg: write to the writer that was passed in}
        - {pattern: '^os\.Exit$', msg: return an error; main alone exits}
        - {pattern: '^os\.(Getenv|LookupEnv|Environ)$', msg: only cmd reads the environment}
        - {pattern: '^time\.(Sleep|Tick)$', msg: use a timer beside ctx.Done()}
        - {pattern: '^http\.(Get|Head|Post|PostForm|DefaultClient|DefaultServeMux|Handle|HandleFunc)$', msg: use a client or mux of your own}
        - {pattern: '^prometheus\.(MustRegister|Register|DefaultRegisterer|DefaultGatherer)$', msg: use the registerer that was passed in}
        - {pattern: '^signal\.Notify$', msg: signal.NotifyContext in cmd}

    gocritic:
      enabled-tags: [diagnostic, performance]
      disabled-checks:
        - evalOrder # calls in one return statement, most of them pure
        - filepathJoin # "/sys/fs/fuse" is a path, not two names
        - sloppyReassign
        - hugeParam # values of some hundred bytes are passed on cold paths for their clarity
        - rangeValCopy # the same

    gosec:
      excludes:
        # G115: integer conversions. Lengths, offsets and counts are bounded
        # where they come in (block.Geometry.Validate, the decoders' bounds,
        # with fuzz targets) and converted everywhere after that.
        - G115
        - G104 # errcheck does it
        - G304 # files are opened by the names that the configuration gives
        - G404 # jitter and placement need no secret; IDs and keys come from crypto/rand
        - G703 # path traversal by taint: as G304
        - G704 # server-side requests by taint: addresses are the configuration's
        - G706 # log injection by taint: slog quotes
      config:
        # What Millrace keeps to itself is 0700 and 0600 by its own code; what
        # a user asked for (get) follows the umask.
        G301: "0755"
        G302: "0644"
        G306: "0644"

    govet:
      enable-all: true
      disable:
        - fieldalignment # order of fields is for the reader
        - shadow # `if err := ...; err != nil` is the idiom

    iface:
      enable: [identical, unused]

    importas:
      alias:
        - {pkg: github.com/hanwen/go-fuse/v2/fuse, alias: gofuse}
        - {pkg: "github.com/pelletier/go-toml/v2", alias: toml}

    misspell:
      locale: US
      ignore-rules: [lustre] # the file system

    musttag:
      functions:
        - {name: github.com/pelletier/go-toml/v2.Marshal, tag: toml, arg-pos: 0}
        - {name: github.com/pelletier/go-toml/v2.Unmarshal, tag: toml, arg-pos: 1}

    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: false

    perfsprint:
      strconcat: false

    recvcheck:
      exclusions:
        # A value type that a flag sets: Set needs the pointer, the rest not.
        - "*.Set"

    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: early-return
        - name: empty-block
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: file-length-limit
          arguments: [{max: 800}]
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: var-naming
          arguments:
            - [] # allowed initialisms
            - [] # further initialisms
            - [{skip-package-name-checks: true}] # api, size: short names are meant

    sloglint:
      no-mixed-args: true
      no-global: all
      static-msg: true
      key-naming-case: snake
      args-on-sep-lines: false

    staticcheck:
      checks:
        - all
        - -ST1000 # package comments: revive
        - -QF1001 # De Morgan: whichever reads better
        - -QF1008 # an embedded field's name may help the reader

    thelper:
      benchmark: {begin: false}
      tb: {name: false}

    usetesting:
      context-background: true
      context-todo: true
      os-chdir: true
      os-mkdir-temp: true
      os-setenv: true
      os-temp-dir: false # os.MkdirTemp is caught; to name the folder is fine

  exclusions:
    generated: strict
    warn-unused: false
    rules:
      # A Kind is an error and the sentinel of errors.Is: errs.NotFound. Typed
      # errors are named for what they say: NotLeader.
      - path: ^internal/errs/
        linters: [errname]
      - linters: [errname]
        text: the error type name
      # `defer x.Close()` closes what was read; a Close that must be seen is
      # not deferred.
      - linters: [errcheck]
        source: '^\s*defer [\w.()\[\]]+\.Close\(\)'
      # Tests: long tables, servers on loopback, contexts in fakes, deliberate
      # misuse, and constants that stand where they are used.
      - path: _test\.go
        linters: [bodyclose, containedctx, contextcheck, cyclop, errname, forbidigo, funlen, gochecknoglobals, gosec, interfacebloat, noctx, perfsprint, unparam]
      - path: _test\.go
        linters: [errcheck]
        text: (Close|Remove|RemoveAll|Write|Body)` is not checked
      - path: _test\.go
        linters: [revive]
        text: '^(exported|package-comments):'
      # Suites and helpers that are called from tests; a suite's functions
      # are its tests.
      - path: ^(client/internal/workertest|fuse/internal/fusetest|ufs/ufstest|tier/tiertest|internal/test(env|mode|sum)|test)/
        linters: [containedctx, contextcheck, cyclop, forbidigo, funlen, gosec, makezero, noctx, thelper]
      # Programs: they start other programs, sleep and print.
      - path: ^bench/
        linters: [cyclop, forbidigo, gosec]
      - path: ^internal/daemon/
        linters: [forbidigo]
        text: signal\.Notify
      # cmd is where the environment, signals and the exit status are.
      - path: ^cmd/
        linters: [forbidigo]
        text: os\.(Getenv|LookupEnv|Environ|Exit)
      - path: ^cmd/
        linters: [gosec]
        text: G204 # subprocess: fusermount
      - path: ^launch/
        linters: [gosec]
        text: G204 # subprocess: this program, to run a role

formatters:
  enable: [gci, gofumpt]
  settings:
    gci:
      sections: [standard, default, prefix(millrace)]
      custom-order: true
    gofumpt:
      module-path: millrace
  exclusions:
    generated: strict
