# Installs the tools that steps of `.ci/run` need, each once. Sourced by `.ci/run`.
# An `offer_` function makes a tool available to the tests, which report that they skip if it is missing.

CARGO_DENY_VERSION=0.20.2
# Holds venvs, npm packages and released programs between runs.
CACHE="${XDG_CACHE_HOME:-$HOME/.cache}"
# A C compiler for linking and ring, and the tools for the manual, fuzzing, packaging and the integration tests.
DEBIAN_PACKAGES=(gcc libc6-dev curl openssl g++ python3-venv mosquitto-clients chromium chromium-driver debootstrap lintian
    prometheus-alertmanager influxdb mosquitto nats-server mbpoll nginx clang lld strace linux-perf libsasl2-modules iproute2 tinyproxy-bin)

install_debian_packages() {
    local package missing=()
    for package in "${DEBIAN_PACKAGES[@]}"; do
        dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package")
    done
    if ((${#missing[@]} == 0)); then
        echo "present: ${DEBIAN_PACKAGES[*]}"
    elif ! apt-get -qq update || ! DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends "${missing[@]}"; then
        skipped "packages: apt could not install ${missing[*]}"
    fi
}

# Creates the venv $1 with the packages that the file $2 pins, unless it is up to date.
make_venv() {
    local venv=$1 pins=$2
    if cmp -s "$pins" "$venv/installed"; then return; fi
    rm -rf "$venv"
    if ! python3 -m venv "$venv"; then
        echo "python3 makes no venv here (Debian: python3-venv)"
        return 1
    fi
    if ! timeout 300 "$venv/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$pins"; then
        echo "pip could not install what $pins names"
        return 1
    fi
    cp "$pins" "$venv/installed"
}

# Installs the packages that the lock file in the folder $2 pins into the folder $1, unless it is up to date.
install_node_packages() {
    local folder=$1 pins=$2
    if ! command -v npm >/dev/null; then
        echo "there is no npm here: install Node.js 26"
        return 1
    fi
    if cmp -s "$pins/package-lock.json" "$folder/installed"; then return; fi
    rm -rf "$folder"
    mkdir -p "$folder"
    cp "$pins/package.json" "$pins/package-lock.json" "$folder"
    if ! (cd "$folder" && timeout 300 npm ci --ignore-scripts --no-audit --no-fund); then
        echo "npm could not install what $pins names"
        return 1
    fi
    cp "$pins/package-lock.json" "$folder/installed"
}

# Installs packages from conda-forge, each given as NAME=VERSION, and puts their programs on the PATH.
offer_conda_packages() {
    local folder="$CACHE/twinmesh-${1%%=*}"
    if [[ $(cat "$folder/installed" 2>/dev/null) != "$*" ]]; then
        rm -rf "$folder"
        if ! timeout 600 micromamba create -qy -p "$folder" --override-channels -c conda-forge "$@"; then
            echo "micromamba is missing, or could not install $*"
            return 1
        fi
        echo "$*" >"$folder/installed"
    fi
    PATH="$folder/bin:$PATH"
}

install_cargo_deny() {
    local venv="$CACHE/twinmesh-cargo-deny"
    if [[ $(cargo deny --version 2>/dev/null) == "cargo-deny $CARGO_DENY_VERSION" ]]; then
        return
    elif make_venv "$venv" .ci/cargo-deny/requirements.txt; then
        PATH="$venv/bin:$PATH"
    else
        # Takes minutes.
        cargo install cargo-deny --locked --version "$CARGO_DENY_VERSION" --debug
    fi
}

# An S3 server.
offer_moto() {
    local venv="$CACHE/twinmesh-moto"
    if make_venv "$venv" .ci/moto/requirements.txt; then PATH="$PATH:$venv/bin"; fi
}

offer_azure_sdk() {
    local venv="$CACHE/twinmesh-azure-sdk"
    if make_venv "$venv" .ci/azure-sdk/requirements.txt; then export TWINMESH_AZURE_PYTHON="$venv/bin/python"; fi
}

offer_azure_node_sdk() {
    local folder="$CACHE/twinmesh-azure-sdk-node"
    if install_node_packages "$folder" .ci/azure-sdk-node; then export TWINMESH_AZURE_NODE="$folder"; fi
}

offer_typescript() {
    local folder="$CACHE/twinmesh-typescript"
    if install_node_packages "$folder" .ci/typescript; then export TWINMESH_TYPESCRIPT="$folder"; fi
}

offer_aws_sdk() {
    local venv="$CACHE/twinmesh-aws-sdk"
    if make_venv "$venv" .ci/aws-sdk/requirements.txt; then export TWINMESH_AWS_PYTHON="$venv/bin/python"; fi
}

offer_pymodbus() {
    local venv="$CACHE/twinmesh-pymodbus"
    if make_venv "$venv" .ci/pymodbus/requirements.txt; then export TWINMESH_MODBUS_PYTHON="$venv/bin/python"; fi
}

offer_identity_provider() {
    local folder="$CACHE/twinmesh-oidc-provider"
    if install_node_packages "$folder" .ci/oidc-provider; then export TWINMESH_OIDC_PROVIDER="$folder"; fi
}

offer_mail_server() {
    local venv="$CACHE/twinmesh-aiosmtpd"
    if make_venv "$venv" .ci/aiosmtpd/requirements.txt; then export TWINMESH_SMTP_PYTHON="$venv/bin/python"; fi
}

# Unpacks the Debian package $1 into the cache, unless it is there. Installing it would start a server.
unpack_debian_package() {
    local folder="$CACHE/twinmesh-$1-package"
    if [[ -d $folder ]]; then return; fi
    rm -rf "$folder.partial"
    mkdir -p "$folder.partial"
    (cd "$folder.partial" && { apt-get -qq download "$1" || { apt-get -qq update && apt-get -qq download "$1"; }; } \
        && dpkg-deb -x "$1"_*.deb . && rm "$1"_*.deb) && mv "$folder.partial" "$folder"
}

# Checks the alert rules.
offer_promtool() {
    if command -v promtool >/dev/null; then return; fi
    if unpack_debian_package prometheus; then
        PATH="$PATH:$CACHE/twinmesh-prometheus-package/usr/bin"
    else
        skipped "promtool: apt could not download the package prometheus"
    fi
}

# A mail server, which only root can start.
offer_postfix() {
    if ((EUID == 0)) && unpack_debian_package postfix; then export TWINMESH_POSTFIX="$CACHE/twinmesh-postfix-package"; fi
}

# The programs of the previous release, for the upgrade tests.
offer_released() {
    export TWINMESH_RELEASED="$CACHE/twinmesh-0.4.0"
    .ci/released "$TWINMESH_RELEASED"
}
