//! Every command and flag of `coreline-tune` that a release had is still there.

use coreline_testkit::surface;

#[test]
fn nothing_that_a_release_had_is_gone() {
    let mut today = surface::of_command(coreline_tuning::cli::definition());
    // A unit that `persist` wrote names knobs and profiles, and runs at each start of the host.
    today.extend(coreline_tuning::knob::ALL.iter().map(|knob| format!("knob {}", knob.id)));
    today.extend(coreline_tuning::profile::BUILT_IN.iter().map(|(name, _)| format!("profile {name}")));
    surface::check("coreline-tune.surface", &today);
}
