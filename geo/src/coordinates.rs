//! Points on the Earth, and the great-circle distance between them.

/// A distance in kilometres along the surface of the Earth.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub struct Kilometers(pub f64);

/// A point on the Earth in degrees (WGS 84): latitude -90 to 90, longitude -180 to 180.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Coordinates {
    latitude: f64,
    longitude: f64,
}

/// The error for a latitude or longitude that is out of range or not a number.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error(
    "{latitude}, {longitude} is no point on the Earth: expected latitude -90 to 90 and longitude -180 to 180"
)]
pub struct CoordinatesError {
    latitude: f64,
    longitude: f64,
}

impl Coordinates {
    /// Creates a point. Returns an error if a number is out of range.
    pub const fn new(latitude: f64, longitude: f64) -> Result<Self, CoordinatesError> {
        // Comparisons with NaN are false.
        if latitude.abs() <= 90.0 && longitude.abs() <= 180.0 {
            Ok(Self { latitude, longitude })
        } else {
            Err(CoordinatesError { latitude, longitude })
        }
    }

    /// Returns the latitude in degrees north.
    pub const fn latitude(self) -> f64 {
        self.latitude
    }

    /// Returns the longitude in degrees east.
    pub const fn longitude(self) -> f64 {
        self.longitude
    }

    /// Returns the great-circle distance, computed by the haversine formula on a sphere with the Earth's
    /// mean radius (error below 0.6 %).
    pub fn distance(self, other: Self) -> Kilometers {
        let lat_a = self.latitude.to_radians();
        let lat_b = other.latitude.to_radians();
        let half_lat = ((lat_b - lat_a) / 2.0).sin();
        let half_lon = ((other.longitude - self.longitude).to_radians() / 2.0).sin();
        let chord = half_lat * half_lat + lat_a.cos() * lat_b.cos() * half_lon * half_lon;
        Kilometers(2.0 * EARTH_RADIUS_KM * chord.clamp(0.0, 1.0).sqrt().asin())
    }
}

/// The mean radius of the Earth (IUGG).
const EARTH_RADIUS_KM: f64 = 6_371.008_8;

#[cfg(test)]
mod tests;
