//! Tells the program whether Cargo's profile derives from `release`, so that a build for trying it out can say so at its start.

fn main() {
    let profile = std::env::var("PROFILE").expect("Cargo sets it for build scripts");
    println!("cargo::rustc-env=CORELINE_BASE_PROFILE={profile}");
    println!("cargo::rerun-if-changed=build.rs");
}
