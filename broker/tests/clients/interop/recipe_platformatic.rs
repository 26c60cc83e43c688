//! How the program of @platformatic/kafka is built and run.

use crate::toolchain::Recipe;

pub(crate) static PLATFORMATIC: Recipe = Recipe {
    folder: "node-platformatic",
    needs: &[&["node", "--version"], &["npm", "--version"]],
    build: &[&["npm", "ci", "--no-audit", "--no-fund"]],
    run: &["node", "./main.js"],
};
